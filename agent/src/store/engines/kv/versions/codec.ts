/**
 * How versions lie in the table `kv`, as reserved keys. Stored data: the encoding is frozen. An index in a key has 8 bytes,
 * big-endian, so that keys sort by it.
 *
 *     \0versions/p/<prefix>                  `PrefixState`
 *     \0versions/l/<prefix>\0<index>         `Provenance` of a log entry that changed keys with the prefix
 *     \0versions/l/<prefix>\0<index><key>    `Content` of the key before that entry; empty if it did not exist
 *     \0versions/k/<key>\0<index>            empty; finds the entries that changed a key
 */

import { bufferOf, latin1 } from '../../../../lib/os/buffers.ts'
import { ByteReader, ByteWriter } from '../../../../lib/pure/bytes.ts'
import type { StoredRow } from '../../../api/kv/row.ts'
import { readFlags, writeFlags } from '../../../api/kv/transaction.ts'

export interface PrefixState {
  readonly prefix: Uint8Array
  /** 0: turned off, and the remaining versions are being removed */
  readonly bytesMax: number
  readonly ageMsMax: number
  /** size of its rows, counted by `rowBytes` */
  readonly bytes: number
  /** Every change after this log entry is kept. Rows up to it are left over, and no reader uses them. */
  readonly sinceIndex: number
  /** the log's time at that entry */
  readonly sinceMs: number
}

/** Stored as the position in the list: append only. */
export const CAUSES = ['write', 'expiry', 'session-end', 'rollback'] as const

/** When, why and by whom a log entry was written. */
export interface Provenance {
  readonly timeMs: number
  readonly cause: (typeof CAUSES)[number]
  /** as the command had it, see `withAuthor`; empty: none */
  readonly author: Uint8Array
}

/** What a version has of a row. A write that leaves all of it as it is makes no version. */
export type Content = Pick<StoredRow, 'value' | 'flags' | 'contentType' | 'ttlMs' | 'session'>

export const STATES: Buffer = Buffer.from('\0versions/p/')
const LOG = Buffer.from('\0versions/l/')
const POINTERS = Buffer.from('\0versions/k/')
const NUL = Buffer.of(0)
const INDEX_BYTES = 8
export const EMPTY: Uint8Array = new Uint8Array(0)

export function stateKey(prefix: Uint8Array): Buffer {
  return Buffer.concat([STATES, prefix])
}

/** Without `key`, the row of the entry's provenance. */
export function logKey(prefix: Uint8Array, index: number, key: Uint8Array = EMPTY): Buffer {
  return Buffer.concat([LOG, prefix, NUL, indexBytes(index), key])
}

export function parseLogKey(prefix: Uint8Array, row: Uint8Array): Pointer {
  const at = LOG.length + prefix.length + 1
  return { index: indexAt(row, at), key: row.subarray(at + INDEX_BYTES) }
}

/** A log entry has changed a key. */
export interface Pointer {
  readonly key: Uint8Array
  readonly index: number
}

export function pointerKey(key: Uint8Array, index: number): Buffer {
  return Buffer.concat([POINTERS, key, NUL, indexBytes(index)])
}

/** What the pointers of all keys with a prefix begin with. */
export function pointersOf(prefix: Uint8Array): Buffer {
  return Buffer.concat([POINTERS, prefix])
}

export function parsePointerKey(row: Uint8Array): Pointer {
  const at = row.length - INDEX_BYTES
  return { key: row.subarray(POINTERS.length, at - 1), index: indexAt(row, at) }
}

function indexBytes(index: number): Buffer {
  const bytes = Buffer.allocUnsafe(INDEX_BYTES)
  bytes.writeUInt32BE(Math.floor(index / 2 ** 32))
  bytes.writeUInt32BE(index % 2 ** 32, 4)
  return bytes
}

function indexAt(row: Uint8Array, at: number): number {
  const bytes = bufferOf(row)
  return bytes.readUInt32BE(at) * 2 ** 32 + bytes.readUInt32BE(at + 4)
}

export function encodeState(state: PrefixState): Uint8Array {
  const { prefix, bytesMax, ageMsMax, bytes, sinceIndex, sinceMs } = state
  const writer = new ByteWriter().bytes(prefix).f64(bytesMax).f64(ageMsMax)
  return writer.f64(bytes).f64(sinceIndex).f64(sinceMs).view()
}

export function decodeState(value: Uint8Array): PrefixState {
  const reader = new ByteReader(value)
  return {
    prefix: reader.bytes(),
    bytesMax: reader.f64(),
    ageMsMax: reader.f64(),
    bytes: reader.f64(),
    sinceIndex: reader.f64(),
    sinceMs: reader.f64(),
  }
}

export function encodeProvenance({ timeMs, cause, author }: Provenance): Uint8Array {
  return new ByteWriter().f64(timeMs).u8(CAUSES.indexOf(cause)).bytes(author).view()
}

export function decodeProvenance(value: Uint8Array): Provenance {
  const reader = new ByteReader(value)
  return { timeMs: reader.f64(), cause: CAUSES[reader.u8()] ?? 'write', author: reader.bytes() }
}

export function encodeContent(content: Content | null): Uint8Array {
  if (content === null) return EMPTY
  const writer = new ByteWriter(content.value.length + 96).bytes(content.value)
  writeFlags(writer, content.flags)
  const type = Buffer.from(content.contentType, 'latin1')
  return writer.bytes(type).f64(content.ttlMs).ascii(content.session).view()
}

export function decodeContent(value: Uint8Array): Content | null {
  if (value.length === 0) return null
  const reader = new ByteReader(value)
  return {
    value: reader.bytes(),
    flags: readFlags(reader),
    contentType: latin1(reader.bytes()),
    ttlMs: reader.f64(),
    session: reader.ascii(),
  }
}

export function isSameContent(a: Content | null, b: Content | null): boolean {
  if (a === null || b === null) return a === b
  if (a.flags !== b.flags || a.ttlMs !== b.ttlMs || a.session !== b.session) return false
  return a.contentType === b.contentType && Buffer.compare(a.value, b.value) === 0
}
