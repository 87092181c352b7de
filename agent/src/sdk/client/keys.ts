/** Reads and writes of keys, over Consul's routes. */
import {
  type Content,
  checkKey,
  contentOf,
  decodeText,
  type Flags,
  keyPath,
  parseRows,
  type Query,
  toBase64,
  toBytes,
  urlText,
  type Value,
} from './encoding.ts'
import { expectSuccess, foreignAnswer } from './errors.ts'
import { indexOf, type RequestOptions, type Requests, type WriteOptions } from './requests.ts'
import type { CallOptions } from './sender.ts'
import type { Answer } from './transport.ts'

export interface Entry extends Content {
  readonly key: string
  readonly createIndex: number
  /** the log entry that changed the key last: pass it to `cas` */
  readonly modifyIndex: number
  /** the session that has locked the key */
  readonly session: string | null
}

export interface ReadOptions extends CallOptions {
  /** Answer from the node's own data, even without a leader. They include all that this client has written or read. */
  readonly stale?: boolean | undefined
}

export interface PutOptions extends WriteOptions {
  /** deletes the key after this time, such as `30s` or `2h` */
  readonly ttl?: string | undefined
  readonly flags?: Flags | undefined
  readonly contentType?: string | undefined
}

export interface DeleteOptions extends WriteOptions {
  /** delete all keys that begin with the given one */
  readonly recurse?: boolean | undefined
  /** delete only if the key still has this `modifyIndex` */
  readonly cas?: number | undefined
}

export interface Written {
  /** the write's log entry */
  readonly index: number
  /** for the next `cas`: lower than `index` if the key had this value already, 0 after a deletion */
  readonly modifyIndex: number
}

export interface Listing {
  readonly entries: readonly Entry[]
  /** pass it to `watch` as `since` */
  readonly index: number
}

export interface KeysOptions extends ReadOptions {
  /** return each folder once instead of its keys; names of folders end with this text */
  readonly separator?: string | undefined
  /** names in a page, at most 10,000. Default: all, up to 16 MiB */
  readonly limit?: number | undefined
  /** `next` of the page before */
  readonly cursor?: string | null | undefined
}

export interface KeyPage {
  readonly keys: readonly string[]
  /** null on the last page */
  readonly next: string | null
}

type Stored = { readonly value: Value; readonly flags?: Flags }

/**
 * One step of a transaction. If any step fails, none takes effect.
 * @example
 * const claim: Operation[] = [
 *   { verb: 'check-not-exists', key: 'names/ann' },
 *   { verb: 'set', key: 'names/ann', value: 'user 7' },
 * ]
 * console.log((await store.txn(claim)).ok) // true
 * console.log((await store.txn(claim)).ok) // false
 */
export type Operation = { readonly key: string } & (
  | {
      readonly verb:
        | 'get'
        | 'get-or-empty'
        | 'get-tree'
        | 'delete'
        | 'delete-tree'
        | 'check-not-exists'
    }
  | { readonly verb: 'check-index' | 'delete-cas'; readonly index: number }
  | { readonly verb: 'check-session'; readonly session: string }
  | ({ readonly verb: 'set' } & Stored)
  | ({ readonly verb: 'cas'; readonly index: number } & Stored)
  | ({ readonly verb: 'lock' | 'unlock'; readonly session: string } & Stored)
)

/** Only the entries that an operation reads have their value. `operation` counts from 0. */
export type TxnResult =
  | ({ readonly ok: true } & Listing)
  | {
      readonly ok: false
      readonly errors: readonly { readonly operation: number; readonly reason: string }[]
    }

interface Row {
  readonly Key: string
  readonly Value: string | null
  readonly Flags: number | string
  readonly Session?: string
  readonly CreateIndex: number
  readonly ModifyIndex: number
}

interface TxnJson {
  readonly Results: readonly { readonly KV: Row }[]
  readonly Errors: readonly { readonly OpIndex: number; readonly What: string }[] | null
}

export class Keys {
  readonly #requests: Requests

  constructor(requests: Requests) {
    this.#requests = requests
  }

  /** Null if the key does not exist. Shows every write that was answered before, unless `stale` is set. */
  async get(key: string, options: ReadOptions = {}): Promise<Entry | null> {
    return entriesOf(await this.#read(keyPath(key), {}, options))[0] ?? null
  }

  /** All keys with a prefix and their values at one moment, in byte order; at most 16 MiB. */
  async list(prefix: string, options: ReadOptions = {}): Promise<Listing> {
    const answer = await this.#read(keyPath(prefix), { recurse: true }, options)
    return { entries: entriesOf(answer), index: indexOf(answer) }
  }

  /** The names of the keys with a prefix, in byte order, page by page. */
  async keys(prefix: string, options: KeysOptions = {}): Promise<KeyPage> {
    const { separator, limit, cursor } = options
    const query = { keys: true, separator, limit, cursor: cursor ?? undefined }
    const answer = await this.#read(keyPath(prefix), query, options)
    return { keys: itemsOf(answer), next: answer.headers['x-raft-next'] ?? null }
  }

  async put(key: string, value: Value, options: PutOptions = {}): Promise<Written> {
    return (await this.#put(key, value, options)) as Written
  }

  /** Writes only if the key still has this `modifyIndex`; 0: only if it does not exist. Otherwise returns null. */
  async cas(
    key: string,
    value: Value,
    modifyIndex: number,
    options: PutOptions = {},
  ): Promise<Written | null> {
    // As text, a missing index is refused instead of left out.
    return this.#put(key, value, options, String(modifyIndex))
  }

  /** Succeeds even if the key does not exist. Null if the option `cas` does not match. */
  async delete(key: string, options: DeleteOptions = {}): Promise<Written | null> {
    const query = { cas: options.cas, recurse: Boolean(options.recurse) }
    return writtenOf(await this.#requests.send('DELETE', keyPath(key), { ...options, query }))
  }

  /** Up to 128 operations: all take effect, or none. */
  async txn(operations: readonly Operation[], options: WriteOptions = {}): Promise<TxnResult> {
    const json = operations.map(operationJson)
    const answer = await this.#requests.send('PUT', '/v1/txn', { ...options, json })
    const { Results, Errors } = jsonOf<TxnJson>(
      answer.status === 409 ? answer : expectSuccess(answer),
    )
    if (!Errors)
      return { ok: true, entries: Results.map(({ KV }) => entryOf(KV)), index: indexOf(answer) }
    return {
      ok: false,
      errors: Errors.map(({ OpIndex, What }) => ({ operation: OpIndex, reason: What })),
    }
  }

  #read(path: string, query: Query, options: ReadOptions): Promise<Answer> {
    const stale = Boolean(options.stale)
    return this.#requests.send('GET', path, { ...options, query: { ...query, stale } }, !stale)
  }

  async #put(
    key: string,
    value: Value,
    options: PutOptions,
    cas?: string,
  ): Promise<Written | null> {
    const { ttl, flags, contentType } = options
    const headers = contentType ? { 'content-type': contentType } : {}
    const request: RequestOptions = {
      ...options,
      query: { cas, ttl, flags },
      headers,
      body: toBytes(value),
    }
    return writtenOf(await this.#requests.send('PUT', keyPath(key), request))
  }
}

/** The API ignores the case of field names, and takes long flags as strings. */
function operationJson(operation: Operation): object {
  checkKey(operation.key)
  if (!('value' in operation)) return { KV: operation }
  const { value, flags = 0 } = operation
  const exact = flags > Number.MAX_SAFE_INTEGER ? urlText(flags, 'flags') : Number(flags)
  return { KV: { ...operation, value: toBase64(value), flags: exact } }
}

function jsonOf<T>({ status, body }: Answer): T {
  try {
    return parseRows(decodeText(body))
  } catch {
    throw foreignAnswer(status)
  }
}

/** The 404 of a missing key has no body, unlike that of a web server which knows nothing of the store. */
function itemsOf<Item>(answer: Answer): readonly Item[] {
  if (answer.status === 404 && answer.body.length === 0) return []
  const items = jsonOf(answer.status === 404 ? answer : expectSuccess(answer))
  if (!Array.isArray(items)) throw foreignAnswer(answer.status)
  return items
}

export function entriesOf(answer: Answer): readonly Entry[] {
  return itemsOf<Row>(answer).map(entryOf)
}

function entryOf(row: Row): Entry {
  const {
    Key: key,
    CreateIndex: createIndex,
    ModifyIndex: modifyIndex,
    Session: session = null,
  } = row
  return Object.assign(contentOf(row.Value, row.Flags), { key, createIndex, modifyIndex, session })
}

/** Null if the write's condition was false. */
export function writtenOf(answer: Answer): Written | null {
  const isDone = jsonOf(expectSuccess(answer))
  if (typeof isDone !== 'boolean') throw foreignAnswer(answer.status)
  const { etag = '' } = answer.headers
  return isDone ? { index: indexOf(answer), modifyIndex: Number(etag.replace(/\D/g, '')) } : null
}
