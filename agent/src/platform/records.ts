/**
 * Records: what a feature stores in the cluster, as JSON in hidden keys. Hidden keys begin with a NUL byte. No client can
 * name them, and watches leave them out; the log, snapshots and backups contain them like all other keys.
 *
 *     const SITES = new Records<Site>('sites/')
 *
 *     const old = await SITES.get(node, 'shop')                                // any member, from its own data
 *     const write = SITES.set('shop', site, { ifIndex: old?.index ?? 0 })      // compare-and-set
 *     const isWritten = await commit(node, [write])                            // the leader; all operations or none
 *
 *     const sites = cachedUntilChange(feed, () => SITES.all(node))             // reads again only after a change
 *     const stop = followChanges({ feed, clock }, reloadSites)                 // calls it after each change
 *
 * The feed tells only that some record has changed, not which. A feature with many records therefore writes one more
 * with each change, and reads that first.
 *
 * The keys and the JSON are stored data: other versions of the agent read them.
 */
import type { z } from 'zod'
import { bufferOf } from '../lib/os/buffers.ts'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import { assert } from '../lib/pure/assert.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { makePortable } from '../lib/pure/portable-errors.ts'
import { encodeCommand, type KvCommand } from '../store/api/kv/command.ts'
import type { AnswerTo, KvAnswer, KvQuery } from '../store/api/kv/query.ts'
import type { KvRow } from '../store/api/kv/row.ts'
import {
  decodeOutcome,
  type KvOutcome,
  type Operation,
  operation,
} from '../store/api/kv/transaction.ts'
import type { NodeApi, WriteOutcome } from '../store/api/node-api.ts'
import type { ChangeFeed } from '../store/engines/kv/change-feed.ts'

/** A node, or its engine. */
export interface RecordReader {
  query(query: KvQuery): KvAnswer | PromiseLike<KvAnswer>
}

export type RecordNode = Pick<NodeApi<KvQuery, KvAnswer>, 'query' | 'propose' | 'readBarrier'>
export type RecordFeed = Pick<ChangeFeed, 'onBatch' | 'reservedKeysVersion'>

const NOTHING = Buffer.alloc(0)
const PAGE_BYTES = 16 * 1024
const LEADER_WAIT_MS = 5_000
const RETRY_MS = 500

/** One record as it is stored. */
export class Stored<Value> {
  readonly id: string
  readonly bytes: Buffer
  /** log index of its last change; for `ifIndex` */
  readonly index: number
  readonly createIndex: number
  /** a number that the writer has given */
  readonly flags: number

  constructor(
    id: string,
    bytes: Uint8Array,
    row: Pick<KvRow, 'modifyIndex' | 'createIndex'> & Partial<Pick<KvRow, 'flags'>>,
  ) {
    this.id = id
    this.bytes = bufferOf(bytes)
    this.index = row.modifyIndex
    this.createIndex = row.createIndex
    this.flags = Number(row.flags ?? 0)
  }

  /** Each record is decoded by itself, so that one which cannot be read stops no others. @throws SyntaxError */
  json(): Value {
    return JSON.parse(this.bytes.toString()) as Value
  }

  /** Null if this version does not understand the record. */
  checked(schema: z.ZodType<Value>): Value | null {
    return parsedOrNull(() => schema.safeParse(this.json()).data) ?? null
  }
}

interface Condition {
  /** The transaction fails unless the record has this `index`. 0: unless it is missing. */
  readonly ifIndex?: number
}

/** All records whose keys begin with one prefix. The rest of a key is the record's id; a single record has the id ''. */
export class Records<Value> {
  readonly #prefix: string
  readonly #prefixBytes: Buffer

  /** @param prefix without the NUL byte */
  constructor(prefix: string) {
    this.#prefix = `\0${prefix}`
    this.#prefixBytes = Buffer.from(this.#prefix)
  }

  async get(node: RecordReader, id = ''): Promise<Stored<Value> | null> {
    const { row } = await query(node, { kind: 'get', key: this.#key(id) })
    return row && new Stored(id, row.value, row)
  }

  /** Like `get`, for a caller that cannot wait. @param machine must answer synchronously */
  getNow(machine: RecordReader, id = ''): Stored<Value> | null {
    const answer = machine.query({ kind: 'get', key: this.#key(id) })
    assert('kind' in answer && answer.kind === 'get', 'the engine answers synchronously')
    return answer.row && new Stored(id, answer.row.value, answer.row)
  }

  /** As of one log index; null for a missing record. Does not push the keys of clients out of the row cache. */
  async getMany(
    node: RecordReader,
    ids: readonly string[],
  ): Promise<Map<string, Stored<Value> | null>> {
    const operations = ids.map(id => operation('get-or-empty', this.#key(id)))
    const { outcome } = await query(node, { kind: 'transaction', operations })
    assert(outcome.kind === 'rows', 'records can be read')
    const found = new Map<string, Stored<Value> | null>(ids.map(id => [id, null]))
    for (const row of outcome.rows) {
      const id = this.#idOf(row.key)
      if (row.value !== null) found.set(id, new Stored(id, row.value, row))
    }
    return found
  }

  /** @param limit only the first so many */
  ids(node: RecordReader, limit?: number): Promise<string[]> {
    const page = limit === undefined ? {} : { page: { after: NOTHING, limit } }
    return this.#ids(node, { separator: NOTHING, ...page })
  }

  /** What the ids have before their first slash, each once. */
  async folders(node: RecordReader): Promise<string[]> {
    // A list that is no page visits every key, to find the last change.
    const page = { after: NOTHING, limit: Number.MAX_SAFE_INTEGER }
    const ids = await this.#ids(node, { separator: Buffer.from('/'), page })
    return ids.map(id => id.replace(/\/$/, ''))
  }

  /** As of one log index, in the order of their ids. @throws Error above 16 MiB; use `pages` for more */
  async all(node: RecordReader): Promise<Stored<Value>[]> {
    return this.#recordsIn(await node.query(this.#allQuery()))
  }

  /** Like `all`, for a caller that cannot wait. @param machine must answer synchronously */
  allNow(machine: RecordReader): Stored<Value>[] {
    const answer = machine.query(this.#allQuery())
    assert('kind' in answer, 'the engine answers synchronously')
    return this.#recordsIn(answer)
  }

  /** Any number of records, but not the one with the id ''. Changes between two pages may show. */
  async *pages(node: RecordReader): AsyncGenerator<Stored<Value>[]> {
    const { length } = this.#prefixBytes
    for (let after: Uint8Array | undefined = this.#prefixBytes; after !== undefined;) {
      const page: KvQuery = { kind: 'page', after, bytesMax: PAGE_BYTES, prefix: this.#prefixBytes }
      const { rows }: AnswerTo<typeof page> = await query(node, page)
      const own = rows.filter(({ key }) => this.#prefixBytes.equals(key.subarray(0, length)))
      yield own.map(row => new Stored(this.#idOf(row.key), row.value, row))
      after = own.length === rows.length ? rows.at(-1)?.key : undefined
    }
  }

  /**
   * The operation that stores a record; `commit` executes it. A `Buffer` is stored as it is, anything else as JSON.
   * @param ttlMs the record is deleted some time after this; default: never
   */
  set(
    id: string,
    value: Value,
    { ifIndex, ttlMs = 0, flags = 0 }: Condition & { ttlMs?: number; flags?: number } = {},
  ): Operation {
    const bytes = Buffer.isBuffer(value) ? value : Buffer.from(JSON.stringify(value))
    const verb = ifIndex === undefined ? 'set' : 'cas'
    return operation(verb, this.#key(id), {
      value: bytes,
      index: ifIndex ?? 0,
      ttlMs,
      flags: BigInt(flags),
    })
  }

  /** Fails a transaction unless the record is still as it was read. */
  check({ id, index }: Pick<Stored<Value>, 'id' | 'index'>): Operation {
    return operation('check-index', this.#key(id), { index })
  }

  delete(id: string): Operation {
    return operation('delete', this.#key(id))
  }

  /** At most `DELETE_TREE_KEYS_MAX` records. */
  deleteAll(): Operation {
    return operation('delete-tree', this.#prefixBytes)
  }

  async #ids(
    node: RecordReader,
    which: Pick<Extract<KvQuery, { kind: 'keys' }>, 'separator' | 'page'>,
  ): Promise<string[]> {
    const { keys } = await query(node, { kind: 'keys', prefix: this.#prefixBytes, ...which })
    return this.#whole(keys).map(key => this.#idOf(key))
  }

  #key(id: string): Buffer {
    return Buffer.from(this.#prefix + id)
  }

  #idOf(key: Uint8Array): string {
    return bufferOf(key).toString('utf8', this.#prefixBytes.length)
  }

  #allQuery(): KvQuery {
    return { kind: 'rows', scope: { kind: 'prefix', bytes: this.#prefixBytes } }
  }

  #recordsIn(answer: KvAnswer): Stored<Value>[] {
    assert(answer.kind === 'rows', 'the result has the kind of its query')
    return this.#whole(answer.rows).map(row => new Stored(this.#idOf(row.key), row.value, row))
  }

  #whole<Item>(items: readonly Item[] | null): readonly Item[] {
    if (items !== null) return items
    throw new Error(
      `the records ${this.#prefix.slice(1)} exceed 16 MiB, and cannot be read at once`,
    )
  }
}

/** Reads this node's own data, also the keys of clients. */
export async function query<Query extends KvQuery>(
  node: RecordReader,
  asked: Query,
): Promise<AnswerTo<Query>> {
  return (await node.query(asked)) as AnswerTo<Query>
}

/** The log has not taken a write, or it is unknown whether it has. `outcomeReply` makes a response of `outcome`. */
export class WriteFailed extends Error {
  override readonly name = 'WriteFailed'
  readonly outcome: WriteOutcome

  constructor(outcome: WriteOutcome) {
    const why = outcome.kind === 'applied' ? outcome.result.kind : outcome.kind
    super(`cannot write to the store (${why})`)
    this.outcome = outcome
  }
}
makePortable('WriteFailed', WriteFailed)

/** Waits until this node's data shows every acknowledged write, as the basis of a change. @throws WriteFailed */
export async function catchUp(node: Pick<RecordNode, 'readBarrier'>): Promise<void> {
  const barrier = await node.readBarrier(LEADER_WAIT_MS)
  if (barrier.kind !== 'ready') throw new WriteFailed(barrier)
}

/**
 * Executes all operations in one log entry. Works on the leader only.
 * @returns false if a condition did not hold; nothing was written then
 * @throws WriteFailed
 */
export async function commit(
  node: Pick<RecordNode, 'propose'>,
  operations: readonly Operation[],
): Promise<boolean> {
  return (await execute(node, { kind: 'transaction', operations })).kind === 'rows'
}

/** Like `commit`, for any command and with its whole outcome. @throws WriteFailed */
export async function execute(
  node: Pick<RecordNode, 'propose'>,
  command: KvCommand,
): Promise<KvOutcome> {
  const outcome = await node.propose(encodeCommand(command))
  if (outcome.kind !== 'applied' || outcome.result.kind !== 'done') throw new WriteFailed(outcome)
  const { value } = outcome.result
  return value === null ? { kind: 'rows', rows: [] } : decodeOutcome(value)
}

/**
 * Calls `read` only if a record may have changed since its last call, or if that call has failed. Asynchronous reads never
 * overlap: all who ask for newer data during one share the next. So a burst of changes does not become a burst of queries.
 */
export function cachedUntilChange<Result>(feed: RecordFeed, read: () => Result): () => Result {
  let readAt = -1
  let result: Result
  let running: Promise<void> | null = null
  let isQueued = false
  const start = (): Result => {
    isQueued = false
    const version = feed.reservedKeysVersion
    result = read()
    readAt = version
    if (result instanceof Promise) {
      const end = (isValid: boolean): void => {
        running = null
        if (!isValid) readAt = -1
      }
      running = result.then(
        () => end(true),
        () => end(false),
      )
    }
    return result
  }
  return () => {
    if (isQueued || feed.reservedKeysVersion === readAt) return result
    if (running === null) return start()
    isQueued = true
    const queued = running.then(start)
    // As for a read that starts at once, a caller may ignore the result.
    queued.catch(() => {})
    result = queued as Result
    return result
  }
}

/** Calls `read` now, whenever this node has applied a change of records, and again after it has rejected. */
export function followChanges(
  { feed, clock }: { readonly feed: RecordFeed; readonly clock: Clock },
  read: () => Promise<unknown>,
): Cancel {
  const follow = cachedUntilChange(feed, read)
  const stops = [feed.onBatch(follow), clock.every(RETRY_MS, follow)]
  void follow()
  return () => {
    for (const stop of stops) stop()
  }
}
