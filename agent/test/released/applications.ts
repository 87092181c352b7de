/** What a user's programs do at one gateway during an upgrade. They use `raft-nginx/client`, which repeats a request while a node is down. */

import { setTimeout as sleep } from 'node:timers/promises'
import { agentUrl, gatewayUrl, type NodePlace } from '../../../scripts/lib/layout.ts'
import { type Client, connect } from '../../src/sdk/client/client.ts'

export const MODULE = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'orders',
  state: () => ({ ids: [] }),
  commands: { add: ({ ids }, { id }) => ids.push(id) },
  queries: { all: ({ ids }) => ids, count: ({ ids }) => ids.length },
})`
export const DATA = 'app/data/'
export const COUNTER = 'app/counter'

const PAUSE_MS = 2_000
const PATIENCE = { timeoutMs: 120_000, attemptMs: 20_000 }
const TTL_MS = 120_000

export interface Tokens {
  readonly app?: string
  readonly monitor: string
}

export class Applications {
  /** Each response 401 or 403, also one that the client has hidden, and each error of a job. */
  readonly failures: string[] = []
  /** The ids of acknowledged writes and of acknowledged commands. */
  readonly written: string[] = []
  readonly ordered: string[] = []
  /** By gateway, the keys that its watch has reported. */
  readonly watched = new Map<string, string[]>()
  /** How often a holder of the lock has raised `COUNTER`. */
  increments = 0
  readonly #rounds = new Map<string, number>()
  readonly #jobs: Promise<void>[] = []
  readonly #end = new AbortController()
  #isRunning = true

  /** The client stays at this gateway. */
  client(node: NodePlace, token?: string): Client {
    const noting: typeof fetch = async (url, request) => {
      const response = await fetch(url, request)
      if ([401, 403].includes(response.status))
        this.failures.push(`${request?.method} ${url}: ${await response.clone().text()}`)
      return response
    }
    return connect(gatewayUrl(node), { ...PATIENCE, token, followLeader: false, fetch: noting })
  }

  /** @param since the index after which the watch begins */
  start(node: NodePlace, tokens: Tokens, since: number): void {
    const client = this.client(node, tokens.app)
    this.repeat(`keys at ${node.id}`, round => this.#useKey(client, `${node.id}-${round}`))
    this.repeat(`module at ${node.id}`, round => this.#order(client, `${node.id}-${round}`))
    this.repeat(`lock at ${node.id}`, () => this.#increment(client))
    this.repeat(`scraper at ${node.id}`, () => scrape(node, tokens.monitor))
    this.#watch(client, node.id, since).catch(error => {
      if (!this.#end.signal.aborted) this.failures.push(`watch at ${node.id}: ${error}`)
    })
  }

  repeat(name: string, job: (round: number) => Promise<unknown>): void {
    const run = async () => {
      for (let round = 0; this.#isRunning; round++) {
        this.#rounds.set(name, round)
        await job(round).catch(error => this.failures.push(`${name}: ${error}`))
        await sleep(PAUSE_MS)
      }
    }
    this.#jobs.push(run())
  }

  /** @returns a function that names the jobs which have not yet begun and finished a round since this call */
  lagging(): () => string[] {
    const before = new Map(this.#rounds)
    return () => [...before].flatMap(([name, at]) => (this.#rounds.get(name) > at + 1 ? [] : name))
  }

  /** The watches go on. */
  async stopJobs(): Promise<void> {
    this.#isRunning = false
    await Promise.all(this.#jobs)
  }

  async stop(): Promise<void> {
    this.#end.abort()
    await this.stopJobs()
  }

  async #useKey(client: Client, id: string): Promise<void> {
    await client.put(DATA + id, id)
    this.written.push(id)
    const entry = await client.get(DATA + id)
    if (entry?.value !== id) throw new Error(`${id} has the value ${entry?.value}`)
    // nginx may respond to this one from its memory.
    await client.request('GET', `/v1/kv/${COUNTER}?stale`)
  }

  async #order(client: Client, id: string): Promise<void> {
    await client.request('POST', '/fsm/orders/add', { json: { id } })
    this.ordered.push(id)
    await client.request('GET', '/fsm/orders/count')
  }

  /** Two holders at the same time would lose an increment. */
  async #increment(client: Client): Promise<void> {
    const lock = await client.lock('app/lock', { ttlMs: TTL_MS, signal: this.#end.signal })
    try {
      const entry = await client.get(COUNTER)
      await client.put(COUNTER, `${Number(entry?.value) + 1}`)
      this.increments++
    } finally {
      await lock.release()
    }
  }

  async #watch(client: Client, name: string, since: number): Promise<void> {
    const keys: string[] = []
    this.watched.set(name, keys)
    for await (const { changes } of client.watch(DATA, { since, signal: this.#end.signal }))
      keys.push(...changes.map(({ key }) => key))
  }
}

/** An agent that is down is scraped again, so that a round counts only with metrics. */
async function scrape(node: NodePlace, token: string): Promise<void> {
  const { status, body } = await connect(agentUrl(node), { ...PATIENCE, token }).send(
    'GET',
    '/metrics',
  )
  const text = Buffer.from(body).toString()
  if (status !== 200 || !text.includes('raft_nginx_')) throw new Error(`${status} ${text}`)
}
