import { randomUUID } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { poll } from '../../lib/until.ts'
import type { Call } from '../client.ts'
import { quantile } from '../figures.ts'
import { authorizationAt } from '../tokens.ts'
import type { StoreApi } from './fleet.ts'
import { type Fleet, PREFIX, type ReadKind } from './fleet.ts'

type Kind = ReadKind | 'write' | 'once-only write'

/** Requests follow this order. Kinds, keys and gateways have coprime numbers, so that all combinations occur. */
const MIX: readonly Kind[] = [
  'write',
  'read',
  'linearizable read',
  'stale read',
  'once-only write',
  'read',
  'read',
  'stale read',
]
const KEYS = 11
/** Every value begins with it. Six bytes, so that their base64 begins alike too. */
const VALUE_PREFIX = 'value-'
const PAUSE_AFTER_ERROR_MS = 50
const PATIENCE_MS = 30_000

/** What clients have noticed. Times are ms. */
export interface Noticed {
  readonly requests: number
  /** how often each error occurred, by kind of request and reason */
  readonly errors: Readonly<Record<string, number>>
  /** of reads and writes, from the time when they were due; failed ones included */
  readonly longestMs: number
  readonly p99Ms: number
  /** longest time without an acknowledged write */
  readonly writeGapMs: number
  /** longest delay of the load generator itself, which the waits include */
  readonly lateMs: number
}

/**
 * Runs `event` under load: reads and writes on a fixed schedule, whether earlier ones are answered or not, and one watch and
 * one blocking query for each gateway. Every watch must report every acknowledged write once.
 * @param rate reads and writes per second
 */
export async function underLoad(
  fleet: Fleet,
  rate: number,
  event: (balancer: Balancer) => Promise<void>,
): Promise<Noticed> {
  const traffic = new Traffic(fleet)
  try {
    await traffic.prepare()
    await traffic.run(rate, event)
    return traffic.noticed()
  } finally {
    traffic.stopWatching()
  }
}

class Traffic {
  readonly #api: StoreApi
  readonly #balancer: Balancer
  readonly #watchers: readonly Watcher[]
  readonly #errors: Record<string, number> = {}
  readonly #waitsMs: number[] = []
  readonly #acknowledged: string[] = []
  #requests = 0
  #acknowledgedAt = 0
  #writeGapMs = 0
  #lateMs = 0
  #isOver = false

  constructor({ api, hosts }: Fleet) {
    this.#api = api
    this.#balancer = new Balancer(hosts.map(({ nginx }) => nginx.port))
    const onError = (reason: string) => this.#count('watch', reason)
    this.#watchers = hosts.map(
      (_, client) => new Watcher(api, () => this.#balancer.portOf(client), onError),
    )
  }

  /** Writes every key, until all watches and all kinds of reads show that. */
  async prepare(): Promise<void> {
    await poll(() => this.#writeAndRead().catch(() => false), PATIENCE_MS)
    // Once more, for its error.
    if (!(await this.#writeAndRead())) throw new Error('a watch misses the first writes')
    this.#acknowledged.length = 0
    this.#acknowledgedAt = performance.now()
    this.#writeGapMs = 0
  }

  async #writeAndRead(): Promise<boolean> {
    for (let key = 0; key < KEYS; key++) await this.#ask('write', key)
    for (let at = 0; at < KEYS * this.#watchers.length; at++) {
      await Promise.all([this.#ask('read', at), this.#ask('stale read', at)])
    }
    return this.#watchers.every(({ seen }) => seen.size > 0)
  }

  async run(rate: number, event: (balancer: Balancer) => Promise<void>): Promise<void> {
    const clients = [
      this.#keepSchedule(rate),
      ...this.#watchers.map((_, client) => this.#block(client)),
    ]
    try {
      await event(this.#balancer)
    } finally {
      this.#isOver = true
      this.#endWriteGap()
      await Promise.all(clients)
    }
    const missed = () =>
      this.#watchers.flatMap(({ seen }) => this.#acknowledged.filter(value => !seen.has(value)))
    await poll(() => missed().length === 0, PATIENCE_MS)
    if (missed().length > 0)
      this.#count('watch', 'an acknowledged write never came', missed().length)
  }

  noticed(): Noticed {
    return {
      requests: this.#requests,
      errors: { ...this.#errors },
      longestMs: quantile(this.#waitsMs, 1),
      p99Ms: quantile(this.#waitsMs, 0.99),
      writeGapMs: this.#writeGapMs,
      lateMs: this.#lateMs,
    }
  }

  stopWatching(): void {
    for (const watcher of this.#watchers) watcher.stop()
  }

  async #keepSchedule(rate: number): Promise<void> {
    const begin = performance.now()
    const requests: Promise<void>[] = []
    const nextDueAt = () => begin + (requests.length * 1000) / rate
    while (!this.#isOver) {
      const now = performance.now()
      this.#lateMs = Math.max(this.#lateMs, now - nextDueAt())
      while (nextDueAt() <= now) requests.push(this.#measure(requests.length, nextDueAt()))
      await sleep(Math.max(1, nextDueAt() - performance.now()))
    }
    await Promise.all(requests)
  }

  async #measure(number: number, dueAt: number): Promise<void> {
    const next = MIX[number % MIX.length] as Kind
    const kind = next === 'once-only write' && !this.#api.hasOnceOnlyWrites ? 'write' : next
    this.#requests++
    await this.#ask(kind, number).catch(error => this.#count(kind, messageOf(error)))
    this.#waitsMs.push(performance.now() - dueAt)
  }

  /** @param number chooses key and gateway */
  async #ask(kind: Kind, number: number): Promise<void> {
    const key = keyOf(number)
    if (kind === 'write' || kind === 'once-only write') {
      const value = VALUE_PREFIX + randomUUID()
      await this.#balancer.ask(number, this.#api.write(key, value, kind !== 'write'))
      this.#acknowledged.push(value)
      if (!this.#isOver) this.#endWriteGap()
      return
    }
    const { body } = await this.#balancer.ask(number, this.#api.read(key, kind))
    if (!body.includes(VALUE_PREFIX) && !body.includes(btoa(VALUE_PREFIX)))
      throw new Error('the value is missing')
  }

  #endWriteGap(): void {
    const now = performance.now()
    this.#writeGapMs = Math.max(this.#writeGapMs, now - this.#acknowledgedAt)
    this.#acknowledgedAt = now
  }

  async #block(client: number): Promise<void> {
    const { blockingQuery } = this.#api
    let index = '0'
    while (blockingQuery !== null && !this.#isOver) {
      this.#requests++
      try {
        index = (await this.#balancer.ask(client, blockingQuery(keyOf(client), index))).index
      } catch (error) {
        this.#count('blocking query', messageOf(error))
        await sleep(PAUSE_AFTER_ERROR_MS)
      }
    }
  }

  #count(kind: string, reason: string, times = 1): void {
    const name = `${kind}: ${reason}`
    this.#errors[name] = (this.#errors[name] ?? 0) + times
  }
}

function keyOf(number: number): string {
  return `${PREFIX}${number % KEYS}`
}

/** Longer than every time limit of the stores. */
const ANSWER_MS = 20_000

/**
 * Sends a request on a connection of its own. A reloading nginx closes the idle connections of its clients, whatever it
 * serves, and that race is not what is measured.
 * @throws Error unless the status is 200
 */
async function open(
  port: number,
  { body, ...call }: Call,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const headers = { ...authorizationAt(port), ...call.headers }
    request({ ...call, headers, host: '127.0.0.1', port, agent: false, signal }, resolve)
      .on('error', reject)
      .end(body)
  })
  if (response.statusCode === 200) return response
  const problem = await text(response)
  const reason = /"(?:code|message)": ?"([^",]+)|<title>\d+ ([^<]+)/.exec(problem)
  throw new Error(
    `${response.statusCode} ${(reason?.[1] ?? reason?.[2] ?? problem).trim().slice(0, 60)}`,
  )
}

/** The load balancer before the gateways. It repeats no request. */
export class Balancer {
  readonly #ports: readonly number[]
  readonly #running = new Map<Promise<unknown>, number>()
  #drained: number | null = null

  constructor(ports: readonly number[]) {
    this.#ports = ports
  }

  /** The port of this client's gateway, or of the next one while that is drained. */
  portOf(client: number): number {
    const port = this.#ports[client % this.#ports.length] as number
    return port === this.#drained ? this.portOf(client + 1) : port
  }

  /** @throws Error unless the status is 200 */
  ask(client: number, call: Call): Promise<{ readonly body: string; readonly index: string }> {
    const port = this.portOf(client)
    const answer = open(port, call, AbortSignal.timeout(ANSWER_MS)).then(async response => ({
      body: await text(response),
      index: String(response.headers['x-consul-index']),
    }))
    this.#running.set(answer, port)
    return answer.finally(() => this.#running.delete(answer))
  }

  /** Sends nothing to this gateway during `work`, which begins when its requests are answered. */
  async without(port: number, work: () => Promise<void>): Promise<void> {
    this.#drained = port
    await Promise.allSettled(
      [...this.#running].flatMap(([answer, at]) => (at === port ? [answer] : [])),
    )
    await work()
    this.#drained = null
  }
}

const RECONNECT_MS = 20

/** Follows the changes of all keys, and resumes when its stream ends, as clients of both stores must. */
class Watcher {
  /** the values that it has received */
  readonly seen = new Set<string>()
  readonly #api: StoreApi
  readonly #port: () => number
  readonly #onError: (reason: string) => void
  readonly #stopped = new AbortController()
  #position = 0

  constructor(api: StoreApi, port: () => number, onError: (reason: string) => void) {
    this.#api = api
    this.#port = port
    this.#onError = onError
    void this.#follow()
  }

  stop(): void {
    this.#stopped.abort()
  }

  async #follow(): Promise<void> {
    const { signal } = this.#stopped
    while (!signal.aborted) {
      try {
        await this.#read(await open(this.#port(), this.#api.watch(this.#position), signal))
      } catch (error) {
        if (!signal.aborted) this.#onError(messageOf(error))
      }
      await sleep(RECONNECT_MS)
    }
  }

  #read(stream: IncomingMessage): Promise<void> {
    let rest = ''
    stream.setEncoding('utf8').on('data', (chunk: string) => {
      const lines = (rest + chunk).split('\n')
      rest = lines.pop() ?? ''
      for (const line of lines) this.#onLine(line)
    })
    return new Promise(resolve => stream.once('close', resolve))
  }

  #onLine(line: string): void {
    const changes = this.#api.changesIn(line)
    if (changes === null) return
    this.#position = changes.position
    for (const value of changes.values.map(atob)) {
      if (this.seen.has(value)) this.#onError('a write came twice')
      this.seen.add(value)
    }
  }
}
