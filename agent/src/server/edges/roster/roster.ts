/**
 * The roster: who is an edge. It has the name and the public key of each edge, and the address of each that may feed others.
 * It changes when an edge joins or is removed (`registry.ts`), once for each edge during an upgrade, and never when one
 * connects. Every member and every edge reads it from its own engine.
 *
 *     const roster = new Roster({ engine, ledger })
 *     roster.get('shop-17')?.key === keyInHandshake             // reads one record
 *     roster.onChange(names => dropThoseWhoseKeyIsGone(names))
 *
 * The key-value engine holds a hidden key for each edge, and a head that names the last changes, so that a change costs a
 * reader the same with 10 edges as with 1,000. Other engines have no hidden keys; there an edge is a line of the
 * ledger. Keys, names and JSON are stored data.
 */

import type { Cancel } from '../../../lib/os/clock.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { joinRecords } from '../../../platform/join-records.ts'
import type { Ledger } from '../../../platform/ledger.ts'
import {
  cachedUntilChange,
  type RecordFeed,
  type RecordReader,
  Records,
  type Stored,
} from '../../../platform/records.ts'
import { RESTORED } from '../../../platform/restored.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import type { LedgerEdit } from '../../../raft/ledger.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import { type VoterFeed, voterFeedsIn } from './voter-feeds.ts'

export const EDGES_MAX = 10_000
/** With an engine without hidden keys. Each change of the ledger writes all of it. */
export const EDGES_IN_LEDGER_MAX = 250

export interface Edge {
  readonly name: string
  /** see `PUBLIC_KEY` in keys.ts */
  readonly key: string
  /** `host:port`, at which other edges connect; null: it feeds nobody, and opens no port */
  readonly address: string | null
  /** the id of its join token, as `join-token list` shows it; empty if an operator has added it */
  readonly token: string
  /** Unix ms */
  readonly joinedAt: number
  /** the feature level that it has reported while the cluster had a lower one; see `levelOf` */
  readonly level?: number
}

/** The highest feature level that the edge is known to read; 0 if its record has none. */
export function levelOf(edge: Edge): number {
  return edge.level ?? 0
}

export function namesBelow(edges: ReadonlyMap<string, Edge>, level: number): string[] {
  const below = [...edges.values()].filter(edge => levelOf(edge) < level)
  return below.map(({ name }) => name).sort()
}

/** By name; null removes the edge. */
export type RosterChanges = ReadonlyMap<string, Edge | null>

interface Head {
  /** counts the changes of single edges */
  readonly version: number
  readonly size: number
  /** the names of the last changes, oldest first */
  readonly recent: readonly string[]
  /**
   * The head's previous log index; a stored head may lack it. A record keeps its index unless its value changes, so
   * without this the first head of a restored cluster could equal that of the backup, and be ignored.
   */
  readonly after?: number
}

const EDGES = new Records<Edge>('edges/edge/')
const HEAD = new Records<Head>('edges/head')
const EDGE_LINE_PREFIX = 'edges/edge/'
const NO_HEAD: Head = { version: 0, size: 0, recent: [] }
/** A reader that is further behind reads all edges. */
const RECENT_MIN = 32
const RETRY_MS = 100

interface Applying {
  applied(): { readonly configuration: Uint8Array }
}

export interface RosterOptions {
  /** as in `Agent` */
  readonly engine:
    | {
        readonly kind: 'keys'
        readonly stateMachine: Applying & RecordReader
        readonly changes: RecordFeed
      }
    | { readonly kind: 'other'; readonly stateMachine: Applying }
  readonly ledger: Pick<Ledger, 'get' | 'list' | 'onChange'>
}

/** Shows what this node has applied. It keeps no edge in memory until `all` is called. */
export class Roster {
  readonly #engine: RosterOptions['engine']
  readonly #ledger: RosterOptions['ledger']
  readonly #head: () => Head & { readonly index: number }
  #all: { readonly edges: Map<string, Edge>; readonly version: number } | null = null

  constructor({ engine, ledger }: RosterOptions) {
    this.#engine = engine
    this.#ledger = ledger
    this.#head =
      engine.kind === 'keys'
        ? cachedUntilChange(engine.changes, () => {
            const stored = HEAD.getNow(engine.stateMachine)
            return { ...(this.#ownHead(stored) ?? NO_HEAD), index: stored?.index ?? 0 }
          })
        : () => ({ ...NO_HEAD, size: ledger.list(EDGE_LINE_PREFIX).size, index: 0 })
  }

  get size(): number {
    return this.#head().size
  }

  /** The cluster has an edge, or a join token for edges. Only then do voters open their feed port. */
  get isInUse(): boolean {
    if (this.size > 0) return true
    return joinRecords(this.#ledger).some(([, { role, revoked }]) => role === 'edge' && !revoked)
  }

  get(name: string): Edge | null {
    const engine = this.#engine
    if (engine.kind === 'keys') return this.#own(EDGES.getNow(engine.stateMachine, name))
    return JSON.parse(this.#ledger.get(EDGE_LINE_PREFIX + name) ?? 'null')
  }

  /** By name, in no order. Later calls read only what has changed, and may change the map that this call returns. */
  all(): ReadonlyMap<string, Edge> {
    const engine = this.#engine
    if (engine.kind !== 'keys') {
      const lines = [...this.#ledger.list(EDGE_LINE_PREFIX)]
      return new Map(lines.map(([name, text]) => [name, JSON.parse(text)]))
    }
    const head = this.#head()
    const names = this.#all && changedSince(this.#all.version, head)
    const edges =
      names && this.#all
        ? this.#all.edges
        : new Map(
            EDGES.allNow(engine.stateMachine)
              .flatMap(stored => this.#own(stored) ?? [])
              .map(edge => [edge.name, edge]),
          )
    for (const name of names ?? []) {
      const edge = this.get(name)
      if (edge === null) edges.delete(name)
      else edges.set(name, edge)
    }
    this.#all = { edges, version: head.version }
    return edges
  }

  /** The edges that are not known to read this feature level, in order. */
  namesBelow(level: number): string[] {
    return namesBelow(this.all(), level)
  }

  /** The voters that edges believe, and where they feed. It decodes the configuration: keep the result until `onChange`. */
  voters(): VoterFeed[] {
    return voterFeedsIn(decodeConfiguration(this.#engine.stateMachine.applied().configuration))
  }

  /**
   * Calls `listener` soon after an edge, the voters or `isInUse` may have changed.
   * @param listener gets the names of the edges that have changed, perhaps none; null: any edge may have
   */
  onChange(listener: (names: readonly string[] | null) => void): Cancel {
    const engine = this.#engine
    if (engine.kind !== 'keys') return this.#ledger.onChange(() => listener(null))
    let { version } = this.#head()
    let checkedAt = engine.changes.reservedKeysVersion
    let isStopped = false
    const check = () => {
      if (isStopped) return
      // Null while a snapshot replaces the data.
      const head = parsedOrNull(this.#head)
      if (head === null) setTimeout(check, RETRY_MS).unref()
      if (head === null || head.version === version) return
      const names = changedSince(version, head)
      version = head.version
      listener(names)
    }
    const stops = [
      this.#ledger.onChange(() => listener([])),
      engine.changes.onBatch(() => {
        if (checkedAt === engine.changes.reservedKeysVersion) return
        checkedAt = engine.changes.reservedKeysVersion
        // The caller is the applier, which must not run a listener's work.
        queueMicrotask(check)
      }),
    ]
    return () => {
      isStopped = true
      for (const stop of stops) stop()
    }
  }

  /** With the key-value engine: the operations that make the changes. They fail if the roster has changed meanwhile. */
  operationsFor(changes: RosterChanges): Operation[] {
    const { version, size, recent, index } = this.#head()
    const growth = [...changes].reduce(
      (sum, [name, edge]) => sum + Number(edge !== null) - Number(this.get(name) !== null),
      0,
    )
    const head: Head = {
      version: version + changes.size,
      size: size + growth,
      recent: [...recent.slice(-RECENT_MIN), ...changes.keys()],
      after: index,
    }
    return [
      HEAD.set('', head, { ifIndex: index }),
      ...[...changes].map(([name, edge]) => (edge ? EDGES.set(name, edge) : EDGES.delete(name))),
    ]
  }

  /** Like `operationsFor`, with any other engine. */
  editsFor(changes: RosterChanges): LedgerEdit[] {
    return [...changes].map(([name, edge]) => ({
      name: EDGE_LINE_PREFIX + name,
      value: edge && JSON.stringify(edge),
      ifValue: this.#ledger.get(EDGE_LINE_PREFIX + name),
    }))
  }

  /** A head without `after` may have kept its index from before the restore. Its last edge then tells whose it is. */
  #ownHead(stored: Stored<Head> | null): Head | null {
    if (stored === null) return null
    const last = stored.json().recent.at(-1)
    return this.#own(stored) ?? (last !== undefined && this.get(last) ? stored.json() : null)
  }

  /** A restored cluster has no edges: one that was removed after the backup would be back otherwise. */
  #own<Value>(stored: Stored<Value> | null): Value | null {
    const firstIndex = Number(this.#ledger.get(RESTORED) ?? 0)
    return stored === null || stored.index < firstIndex ? null : stored.json()
  }
}

/** For the report of a restore, which ends them. */
export function edgesInBackup(machine: RecordReader): Promise<string[]> {
  return EDGES.ids(machine)
}

/** Null if the head does not reach back that far. */
function changedSince(known: number, { version, recent }: Head): string[] | null {
  const behind = version - known
  if (behind < 0 || behind > recent.length) return null
  return [...new Set(recent.slice(recent.length - behind))]
}
