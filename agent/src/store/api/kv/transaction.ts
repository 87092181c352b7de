/**
 * Operations of a transaction and their outcome, with their encodings. Both encodings are frozen:
 * operations are in the Raft log, and outcomes are kept as results of requests with an
 * `Idempotency-Key`.
 */

import { latin1 } from '../../../lib/os/buffers.ts'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { finish, mapInSteps, type Work } from '../../../lib/pure/work.ts'
import type { KvRow } from './row.ts'

/**
 * What an operation does, in the words of Consul's `/v1/txn`. Stored as the position in the list:
 * append only.
 */
export const VERBS = [
  'set',
  'cas',
  'lock',
  'unlock',
  'get',
  'get-tree',
  'check-index',
  'check-session',
  'check-not-exists',
  'delete',
  'delete-tree',
  'delete-cas',
  'get-or-empty',
] as const

export type Verb = (typeof VERBS)[number]

/**
 * One operation of a transaction. Fields that the verb does not use have the defaults of
 * `operation()`.
 */
export interface Operation {
  readonly verb: Verb
  /** the prefix in `get-tree` and `delete-tree` */
  readonly key: Uint8Array
  readonly value: Uint8Array
  /** a number for the client's own use, unsigned 64 bits */
  readonly flags: bigint
  /**
   * `cas`, `delete-cas`, `check-index`: modify index that the key must have. In `cas`, 0 means that
   * the key must not exist.
   */
  readonly index: number
  /** `lock`, `unlock`, `check-session`: id of the session; '' none */
  readonly session: string
  /** Minimum time until the key expires; 0: it never does. */
  readonly ttlMs: number
  /** '' if the client sent none */
  readonly contentType: string
}

const NO_VALUE = new Uint8Array(0)
const FLAGS_END = 1n << 64n
const LOW_32_BITS = 0xffff_ffffn

export function operation(
  verb: Verb,
  key: Uint8Array,
  given: Partial<Omit<Operation, 'verb' | 'key'>> = {},
): Operation {
  return {
    verb,
    key,
    value: NO_VALUE,
    flags: 0n,
    index: 0,
    session: '',
    ttlMs: 0,
    contentType: '',
    ...given,
  }
}

/** Whether the operation can change something. If so, it has to go through the Raft log. */
export function isWrite({ verb }: Operation): boolean {
  return !verb.startsWith('get') && !verb.startsWith('check-')
}

/**
 * Why an operation, or the renewal of a session, failed. Stored as the position in the list: append
 * only.
 */
const REASONS = [
  'stale-index',
  'locked',
  'lock-delay',
  'not-locked',
  'no-key',
  'key-exists',
  'other-session',
  'no-session',
  'too-many',
  'too-large',
] as const

export type FailureReason = (typeof REASONS)[number]

export interface OperationFailure {
  /** position in the transaction, from 0 */
  readonly operationIndex: number
  readonly reason: FailureReason
}

/** A row in the outcome of a transaction. Only the `get` verbs return the value. */
export interface ResultRow extends Omit<KvRow, 'value' | 'contentType'> {
  readonly key: Uint8Array
  readonly value: Uint8Array | null
}

/** Outcome of a transaction, encoded as the value of a `done` result. */
export type KvOutcome =
  | { readonly kind: 'rows'; readonly rows: readonly ResultRow[] }
  /** Nothing was changed. */
  | { readonly kind: 'failures'; readonly failures: readonly OperationFailure[] }

const ROWS = 1
const FAILURES = 2

export function writeOperation(writer: ByteWriter, one: Operation): void {
  if (one.flags < 0n || one.flags >= FLAGS_END) {
    throw new RangeError(`flags ${one.flags}: not an unsigned number of 64 bits`)
  }
  writer.u8(VERBS.indexOf(one.verb)).bytes(one.key).bytes(one.value)
  writeFlags(writer, one.flags)
  writer
    .f64(one.index)
    .ascii(one.session)
    .f64(one.ttlMs)
    .bytes(Buffer.from(one.contentType, 'latin1'))
}

/**
 * Reads what `writeOperation` wrote. Key and value are views.
 * @throws DecodeError
 */
export function readOperation(reader: ByteReader): Operation {
  const code = reader.u8()
  const verb = VERBS[code]
  if (verb === undefined) throw new DecodeError(`unknown verb ${code} of an operation`)
  return {
    verb,
    key: reader.bytes(),
    value: reader.bytes(),
    flags: readFlags(reader),
    index: reader.f64(),
    session: reader.ascii(),
    ttlMs: reader.f64(),
    contentType: latin1(reader.bytes()),
  }
}

export function* encodeOutcome(outcome: KvOutcome): Work<Uint8Array> {
  const writer = new ByteWriter()
  if (outcome.kind === 'failures') {
    writer.u8(FAILURES)
    for (const { operationIndex, reason } of outcome.failures) {
      writer.u32(operationIndex).u8(REASONS.indexOf(reason))
    }
    return writer.view()
  }
  writer.u8(ROWS)
  yield* mapInSteps(outcome.rows, row => writeRow(writer, row))
  return writer.view()
}

/** @throws DecodeError */
export function decodeOutcome(bytes: Uint8Array): KvOutcome {
  return finish(decodeOutcomeInSteps(bytes))
}

export function* decodeOutcomeInSteps(bytes: Uint8Array): Work<KvOutcome> {
  const reader = new ByteReader(bytes)
  if (reader.u8() === ROWS) {
    const rows: ResultRow[] = []
    while (reader.remaining > 0) {
      rows.push(readRow(reader))
      yield 1
    }
    return { kind: 'rows', rows }
  }
  const failures: OperationFailure[] = []
  while (reader.remaining > 0) {
    const operationIndex = reader.u32()
    const code = reader.u8()
    const reason = REASONS[code]
    if (reason === undefined) throw new DecodeError(`unknown reason ${code} of a failure`)
    failures.push({ operationIndex, reason })
  }
  return { kind: 'failures', failures }
}

function writeRow(writer: ByteWriter, row: ResultRow): void {
  writer
    .bytes(row.key)
    .u8(row.value === null ? 0 : 1)
    .bytes(row.value ?? NO_VALUE)
    .f64(row.createIndex)
    .f64(row.modifyIndex)
    .f64(row.lockIndex)
  writeFlags(writer, row.flags)
  writer.ascii(row.session)
}

function readRow(reader: ByteReader): ResultRow {
  const key = reader.bytes()
  const hasValue = reader.u8() === 1
  const value = reader.bytes()
  return {
    key,
    value: hasValue ? value : null,
    createIndex: reader.f64(),
    modifyIndex: reader.f64(),
    lockIndex: reader.f64(),
    flags: readFlags(reader),
    session: reader.ascii(),
  }
}

/** 64 bits as two u32, the lower half first. */
export function writeFlags(writer: ByteWriter, flags: bigint): void {
  writer.u32(Number(flags & LOW_32_BITS)).u32(Number(flags >> 32n))
}

export function readFlags(reader: ByteReader): bigint {
  const low = BigInt(reader.u32())
  return low | (BigInt(reader.u32()) << 32n)
}
