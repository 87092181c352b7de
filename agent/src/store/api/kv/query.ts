import type { LogPosition } from '../../../raft/types.ts'
import type {
  ChangePage,
  NoPast,
  PastKeys,
  RollbackPlan,
  VersionPage,
} from '../../engines/kv/versions/answers.ts'
import type { PrefixState } from '../../engines/kv/versions/codec.ts'
import type { Lifetime, Moment, Session } from './command.ts'
import type { KeyedRow, KvRow } from './row.ts'
import type { KvOutcome, Operation } from './transaction.ts'

/** One key, or all keys with a prefix. */
export interface KeyScope {
  readonly kind: 'key' | 'prefix'
  readonly bytes: Uint8Array
}

/** At most `limit` names, beginning behind the name `after`, which is empty for the first page. */
export interface KeyPage {
  readonly after: Uint8Array
  readonly limit: number
}

export type KvQuery =
  | { readonly kind: 'get'; readonly key: Uint8Array }
  | { readonly kind: 'rows'; readonly scope: KeyScope }
  /**
   * Names of the keys with a prefix. With a `separator`, each name ends after the first separator
   * behind the prefix, so each folder is returned once: `a/` and `b` for the keys `a/1`, `a/2` and
   * `b`.
   */
  | {
      readonly kind: 'keys'
      readonly prefix: Uint8Array
      readonly separator: Uint8Array
      readonly page?: KeyPage
    }
  /** a transaction whose operations only read */
  | { readonly kind: 'transaction'; readonly operations: readonly Operation[] }
  /** null: all sessions */
  | { readonly kind: 'sessions'; readonly id: string | null }
  /** everything that expires */
  | { readonly kind: 'lifetimes' }
  /**
   * Rows in the order of their keys, starting after the key `after` (null: with the first one).
   * Ends when keys and values reach `bytesMax`, but has at least one row unless there are none
   * left. With a `prefix`, rows outside it may be outdated, which saves flushing their writes.
   */
  | {
      readonly kind: 'page'
      readonly after: Uint8Array | null
      readonly bytesMax: number
      readonly prefix?: Uint8Array
    }
  /* The queries of versions/reader.ts. */
  | { readonly kind: 'versioned-prefixes' }
  | {
      readonly kind: 'versions'
      readonly key: Uint8Array
      readonly before: number
      readonly limit: number
    }
  | {
      readonly kind: 'past'
      readonly scope: KeyScope
      readonly at: Moment
      readonly hasValues: boolean
    }
  | {
      readonly kind: 'key-changes'
      readonly prefix: Uint8Array
      readonly before: number
      readonly limit: number
    }
  | { readonly kind: 'rollback-plan'; readonly prefix: Uint8Array; readonly to: Moment }

/** The kind of answer that belongs to a kind of query. */
export type AnswerTo<Query extends KvQuery> = Extract<KvAnswer, { kind: Query['kind'] }>

export type KvAnswer =
  | (AnswerBase & {
      readonly kind: 'get'
      /** null if the key does not exist */
      readonly row: KvRow | null
    })
  | (AnswerBase & {
      readonly kind: 'rows'
      readonly index: LastChange
      /** null if they are larger than `ANSWER_ROWS_BYTES_MAX` */
      readonly rows: readonly KeyedRow[] | null
    })
  | (AnswerBase & {
      readonly kind: 'keys'
      readonly index: LastChange
      /** null if they are larger than `KEY_LIST_BYTES_MAX` */
      readonly keys: readonly Uint8Array[] | null
    })
  | (AnswerBase & { readonly kind: 'transaction'; readonly outcome: KvOutcome })
  | (AnswerBase & {
      readonly kind: 'sessions'
      readonly index: LastChange
      readonly sessions: readonly Session[]
    })
  | (AnswerBase & { readonly kind: 'lifetimes'; readonly lifetimes: readonly Lifetime[] })
  /** empty after the last row */
  | (AnswerBase & { readonly kind: 'page'; readonly rows: readonly KeyedRow[] })
  | (AnswerBase & {
      readonly kind: 'versioned-prefixes'
      readonly prefixes: readonly (PrefixState & { readonly trimDueMs: number | null })[]
    })
  | (AnswerBase & { readonly kind: 'versions'; readonly found: VersionPage | NoPast })
  | (AnswerBase & { readonly kind: 'key-changes'; readonly found: ChangePage | NoPast })
  | (AnswerBase & { readonly kind: 'past'; readonly found: PastKeys | NoPast })
  | (AnswerBase & { readonly kind: 'rollback-plan'; readonly found: RollbackPlan | NoPast })

interface AnswerBase {
  /** the applied position at which the query ran */
  readonly applied: LogPosition
}

/**
 * Index of the last entry that changed what the query asked for. May be too high, never too low.
 * Consul's clients send it back to wait for the next change.
 */
type LastChange = number
