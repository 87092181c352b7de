/**
 * Reads that need no leader, through all gateways. Checks the two promises that an edge makes for them: its data are those of
 * the log up to some index, and they are no older than it says.
 */

import { agentStatus } from '../../lib/agent-server.ts'
import { grouped } from '../../lib/grouped.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { indexOf, type Reply } from './caller.ts'
import { Client, type ClientContext, type Row, rowsOf, textIn } from './clients.ts'
import type { Ledger } from './record.ts'

const CLIENTS = 2
const PAUSE_MS = 30
const HASH_PAUSE_MS = 100
/** The registers that are in use are among this many newest. */
const NEWEST_KEYS = 16
/** The header has whole milliseconds. */
const ROUNDING_MS = 1

/** A response to a read without a leader. */
export interface StaleRead {
  readonly node: string
  /** when it was sent, ms on the monotonic clock */
  readonly called: number
  readonly index: number
  /** null: the node has claimed no age */
  readonly stalenessMs: number | null
  readonly rows: readonly Row[]
}

export class StaleReads {
  readonly #context: ClientContext
  readonly #keys: () => readonly string[]
  readonly #hosts: () => readonly NodePlace[]
  readonly #reads: StaleRead[] = []
  /** the first state hash that was seen at each index */
  readonly #hashes = new Map<number, { readonly node: string; readonly hash: string }>()

  /** @param keys those of all registers, oldest first */
  constructor(
    context: ClientContext,
    keys: () => readonly string[],
    hosts: () => readonly NodePlace[],
  ) {
    this.#context = context
    this.#keys = keys
    this.#hosts = hosts
  }

  /** Number of reads that edges have answered. */
  get ofEdges(): number {
    const edges = new Set(this.#hosts().flatMap(({ id, edge }) => (edge ? [id] : [])))
    return this.#reads.filter(({ node }) => edges.has(node)).length
  }

  start(): Promise<void>[] {
    const readers = Array.from({ length: CLIENTS }, (_, at) => {
      const client = new Client(this.#context, `stale${at}`, PAUSE_MS)
      return client.repeat(() => this.#read(client))
    })
    const watcher = new Client(this.#context, 'hashes', HASH_PAUSE_MS)
    return [...readers, watcher.repeat(() => this.#compareHashes())]
  }

  check(): void {
    const { ledger } = this.#context
    for (const text of staleReadViolations(this.#reads, ledger)) ledger.violation(text)
  }

  async #read(client: Client): Promise<void> {
    const key = client.chance.oneOf(this.#keys().slice(-NEWEST_KEYS))
    const read = staleReadOf(await client.read(`/v1/kv/${key.replace(/[^/]*$/, '')}?recurse&stale`))
    if (read !== null) this.#reads.push(read)
  }

  async #compareHashes(): Promise<void> {
    const chainOf = async (host: NodePlace) => [host.id, (await agentStatus(host))?.chain] as const
    for (const [node, chain] of await Promise.all(this.#hosts().map(chainOf))) {
      if (chain === undefined) continue
      const first = this.#hashes.get(chain.index) ?? { node, hash: chain.hash }
      this.#hashes.set(chain.index, first)
      if (first.hash === chain.hash) continue
      const where = `${first.node} and ${node} at index ${chain.index}`
      this.#context.ledger.violation(`the state hashes of ${where} differ`)
    }
  }
}

function staleReadOf(reply: Reply): StaleRead | null {
  const { 'x-raft-node': node, 'x-raft-staleness-ms': age } = reply.headers
  const index = indexOf(reply)
  if (reply.conclusion !== 'sure' || typeof node !== 'string' || index === null) return null
  const stalenessMs = typeof age === 'string' && /^[\d.]+$/.test(age) ? Number(age) : null
  return { node, called: reply.called, index, stalenessMs, rows: rowsOf(reply) }
}

/** Compares reads with the writes that were acknowledged. */
export function staleReadViolations(
  reads: readonly StaleRead[],
  { acknowledged, committed }: Pick<Ledger, 'acknowledged' | 'committed'>,
): string[] {
  const writesOf = grouped(acknowledged, ({ key }) => key)
  return reads.flatMap(({ node, called, index, stalenessMs, rows }) => {
    const currentAt = stalenessMs === null ? 0 : called - stalenessMs - ROUNDING_MS
    const missed = committed.find(write => write.index > index)
    const isTooOld = missed !== undefined && missed.returned < currentAt
    const tooOld = `${node} claimed an age of ${stalenessMs} ms at index ${index}, but index ${missed?.index} was acknowledged ${Math.round(called - (missed?.returned ?? 0))} ms before the read`
    const wrong = rows.flatMap(row => {
      const newest = (writesOf.get(row.Key) ?? []).find(write =>
        write.index === row.ModifyIndex
          ? write.value !== textIn(row)
          : write.index > row.ModifyIndex && write.index <= index,
      )
      return newest === undefined
        ? []
        : `${node} showed ${row.Key} = ${textIn(row)} at index ${index}, but ${newest.value} was written at ${newest.index}`
    })
    return isTooOld ? [tooOld, ...wrong] : wrong
  })
}
