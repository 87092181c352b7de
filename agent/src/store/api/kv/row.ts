import { crc32c } from '../../../lib/pure/crc32c.ts'

/** What is stored for one key. */
export interface KvRow {
  readonly value: Uint8Array
  /** index of the log entry that created the key */
  readonly createIndex: number
  /**
   * Index of the log entry that last changed the key. Clients can use it as a fencing token: each
   * new holder of the lock gets a higher one.
   */
  readonly modifyIndex: number
  /** how often the key was locked */
  readonly lockIndex: number
  /** a number for the client's own use, unsigned 64 bits */
  readonly flags: bigint
  /** id of the session that holds the lock; '' if unlocked */
  readonly session: string
  /** `Content-Type` of the request that wrote the value; '' if it had none */
  readonly contentType: string
}

export interface KeyedRow extends KvRow {
  readonly key: Uint8Array
}

/** A whole row of the table `kv`. */
export interface StoredRow extends KeyedRow {
  /** Minimum time until the key expires; 0: it never does. */
  readonly ttlMs: number
}

/** Fields that the command `set` leaves as they are. */
export type KeptFields = Pick<KvRow, 'createIndex' | 'lockIndex' | 'session'>

/** Stored with each row, because SQLite does not notice changed bytes inside a value. */
export function checksumOf(key: Uint8Array, value: Uint8Array): number {
  return crc32c(key) ^ crc32c(value)
}

/*
 * Reserved keys begin with a NUL byte and are for this program only. Clients cannot name them, and
 * no prefix of a client matches them, not even the empty one. The log, snapshots and backups
 * contain them like all other keys.
 */

/** Smallest key that a client can use. */
export const FIRST_CLIENT_KEY: Uint8Array = Uint8Array.of(1)
/** Sorts after all reserved keys and before all keys of clients. */
export const RESERVED_KEYS_END: Uint8Array = Uint8Array.of(0, 0xff)

export function isReservedKey(key: Uint8Array): boolean {
  return key[0] === 0
}

/*
 * Limits of commands and queries on a prefix. Both pause (see `Work`), but later writes wait for a
 * command. All nodes must have the same limits, because they decide results.
 */

/** Keys that one `delete-tree` can delete. */
export const DELETE_TREE_KEYS_MAX = 50_000

/** Size of the rows in one response, counted by `rowBytes`. */
export const ANSWER_ROWS_BYTES_MAX = 16 * 1024 * 1024

/** Size of the key names in one response, counted by `listedKeyBytes`. */
export const KEY_LIST_BYTES_MAX = 16 * 1024 * 1024

/** What a row or a name costs besides its bytes, estimated. */
export const ROW_OVERHEAD_BYTES = 128

export function rowBytes({ key, value }: { key: Uint8Array; value: Uint8Array }): number {
  return ROW_OVERHEAD_BYTES + key.length + value.length
}

export function listedKeyBytes(name: Uint8Array): number {
  return ROW_OVERHEAD_BYTES + name.length
}
