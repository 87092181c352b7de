/**
 * Defines what filler.ts reads from this node to keep nginx's copy of the key-value store up to
 * date: the changes of applied log entries, the current rows (each key's value and metadata), and
 * how old they may be. `createCacheSource` implements that interface on a running node.
 */

import type { AclSource } from '../../access/tokens/feature.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import type { KeyedRow, KvRow } from '../../store/api/kv/row.ts'
import type { NodeApi } from '../../store/api/node-api.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'
import { createPublicAccessReader, type PublicAccess } from './rows.ts'

export interface KeyChange {
  readonly key: Uint8Array
  /** The new value, or null if the key was deleted. */
  readonly value: Uint8Array | null
  /** The row, or null if it is unknown or the key was deleted. */
  readonly row: KvRow | null
}

/** All changes of one log entry. */
export interface EntryChange {
  readonly index: number
  readonly changes: readonly KeyChange[]
}

export interface CacheSource {
  /** Returns what clients without a token may read, as of `lastApplied()`. */
  publicAccess(): PublicAccess
  /** Returns the index after which all changes are still available. */
  feedStart(): number
  /** Returns the index of the last applied log entry, whether it changed a key or not. */
  lastApplied(): number
  /**
   * Returns the changes after index `after`, oldest first, or null if some are no longer available.
   */
  changesAfter(after: number): readonly EntryChange[] | null
  /**
   * Calls `callback` after each applied batch of log entries, even if no key has changed. Returns a
   * function that unsubscribes.
   */
  onApplied(callback: () => void): () => void
  /**
   * Returns the next rows in byte order of their keys, in their current state. An empty list means
   * that there are no more.
   */
  rowsAfter(after: Uint8Array | null): Promise<readonly KeyedRow[]>
  /** Returns the current row of a key, or null if there is none. */
  row(key: Uint8Array): Promise<KeyedRow | null>
  /** Returns the number of keys that were deleted since the agent started. */
  deletions(): number
  /** Returns the maximum age of this node's data in ms, or null if it is unknown. */
  stalenessMs(): number | null
  /**
   * Returns false while this node needs a snapshot, or is quarantined because its data differs from
   * the majority's: its data must not be shown. `rowsAfter` fails during that time.
   */
  isTrusted(): boolean
}

/** The parts of a running node that the source reads. */
export interface NodeParts {
  /** The recent changes of keys, by log entry. */
  readonly feed: ChangeFeed
  /** The tokens and their access rules. */
  readonly acl: AclSource
  readonly node: Pick<NodeApi<KvQuery, KvAnswer>, 'query' | 'status'>
}

const PAGE_BYTES = 256 * 1024

export function createCacheSource({ feed, acl, node }: NodeParts): CacheSource {
  return {
    publicAccess: createPublicAccessReader(acl),
    feedStart: () => feed.since,
    lastApplied: () => feed.appliedIndex,
    changesAfter: after => feed.read(after, Number.MAX_SAFE_INTEGER),
    onApplied: callback => feed.onBatch(callback),
    rowsAfter: async after => {
      const answer = await node.query({ kind: 'page', after, bytesMax: PAGE_BYTES })
      return answer.kind === 'page' ? answer.rows : []
    },
    row: async key => {
      const answer = await node.query({ kind: 'get', key })
      return answer.kind === 'get' && answer.row !== null ? { ...answer.row, key } : null
    },
    deletions: () => feed.deletions,
    stalenessMs: () => node.status().stalenessMs,
    isTrusted: () => {
      const { quarantine, needsSnapshot } = node.status()
      return quarantine === null && !needsSnapshot
    },
  }
}

/** Wraps a source so that it hides all keys with this prefix. */
export function withoutPrefix(source: CacheSource, prefix: Uint8Array | null): CacheSource {
  if (prefix === null) return source
  const isVisible = ({ key }: { readonly key: Uint8Array }) =>
    Buffer.compare(key.subarray(0, prefix.length), prefix) !== 0
  return {
    ...source,
    changesAfter: after =>
      source
        .changesAfter(after)
        ?.map(({ index, changes }) => ({ index, changes: changes.filter(isVisible) })) ?? null,
    row: async key => (isVisible({ key }) ? source.row(key) : null),
    rowsAfter: async after => {
      // An empty page means the end, so skip pages on which every key is hidden.
      for (let from = after; ;) {
        const rows = await source.rowsAfter(from)
        const visible = rows.filter(isVisible)
        if (rows.length === 0 || visible.length > 0) return visible
        from = rows.at(-1)?.key ?? null
      }
    },
  }
}
