/**
 * Byte formats of commands in the Raft log, of queries and their responses, and of what is stored in
 * LevelDB. All are frozen. Numbers are little-endian; `bytes` is a length (u32) and that many
 * bytes.
 *
 *     command      version (u8), 1: put or 2: delete (u8), key (bytes), value (bytes, if put)
 *     row          create index (f64), modify index (f64), value
 *     in LevelDB   CRC-32 of key and body (u32), body
 */

import { crc32 } from 'node:zlib'
import { bufferOf } from '../../../lib/os/buffers.ts'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Identity,
  type LogPosition,
} from '../../../raft/types.ts'
import type { Applied } from '../../../sdk/engine/state-machine.ts'
import { StateHash } from '../state-hash.ts'

export type LevelCommand =
  | { readonly kind: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly kind: 'delete'; readonly key: Uint8Array }

export type LevelQuery =
  | { readonly kind: 'get'; readonly key: Uint8Array }
  /** Keys that begin with `prefix` and are greater than `after`, in order. */
  | {
      readonly kind: 'list'
      readonly prefix: Uint8Array
      readonly after: Uint8Array
      readonly limit: number
    }

export interface LevelRow {
  readonly value: Uint8Array
  /** index of the log entry that created the key */
  readonly createIndex: number
  /** index of the log entry that changed it last */
  readonly modifyIndex: number
}

export interface ListedKey extends Omit<LevelRow, 'value'> {
  readonly key: Uint8Array
  readonly valueBytes: number
}

export const KEY_BYTES_MAX = 512
export const VALUE_BYTES_MAX = 512 * 1024
export const LIST_MAX = 1000

const COMMAND_VERSION = 1
const PUT = 1
const DELETE = 2
const GET = 1
const LIST = 2

export function encodeCommand(command: LevelCommand): Uint8Array {
  const writer = new ByteWriter(64 + command.key.length).u8(COMMAND_VERSION)
  if (command.kind === 'delete') return writer.u8(DELETE).bytes(command.key).view()
  return writer.u8(PUT).bytes(command.key).bytes(command.value).view()
}

/** @throws DecodeError */
export function decodeCommand(bytes: Uint8Array): LevelCommand {
  const reader = new ByteReader(bytes)
  reader.expect(COMMAND_VERSION, 'command version')
  const kind = reader.u8()
  if (kind !== PUT && kind !== DELETE) throw new DecodeError(`unknown kind of command ${kind}`)
  const key = reader.bytes()
  if (key.length === 0 || key.length > KEY_BYTES_MAX) {
    throw new DecodeError(`a key has ${key.length} bytes; 1 to ${KEY_BYTES_MAX} are allowed`)
  }
  const value = kind === PUT ? reader.bytes() : null
  reader.end()
  if (value === null) return { kind: 'delete', key }
  if (value.length > VALUE_BYTES_MAX) {
    throw new DecodeError(`a value has ${value.length} bytes, more than ${VALUE_BYTES_MAX}`)
  }
  return { kind: 'put', key, value }
}

export function encodeQuery(query: LevelQuery): Uint8Array {
  const writer = new ByteWriter()
  if (query.kind === 'get') return writer.u8(GET).bytes(query.key).view()
  return writer.u8(LIST).bytes(query.prefix).bytes(query.after).u32(query.limit).view()
}

/** @throws DecodeError */
export function decodeQuery(bytes: Uint8Array): LevelQuery {
  const reader = new ByteReader(bytes)
  if (reader.u8() === GET) return { kind: 'get', key: reader.bytes() }
  const prefix = reader.bytes()
  const after = reader.bytes()
  return { kind: 'list', prefix, after, limit: Math.min(reader.u32(), LIST_MAX) }
}

/** A missing row has no bytes. */
export function encodeRow(row: LevelRow | null): Uint8Array {
  if (row === null) return new Uint8Array(0)
  const writer = new ByteWriter(32 + row.value.length)
  return writer.f64(row.createIndex).f64(row.modifyIndex).raw(row.value).view()
}

/** @throws DecodeError */
export function decodeRow(bytes: Uint8Array): LevelRow | null {
  if (bytes.length === 0) return null
  const reader = new ByteReader(bytes)
  const createIndex = reader.f64()
  const modifyIndex = reader.f64()
  return { createIndex, modifyIndex, value: reader.raw(reader.remaining) }
}

export function encodeKeys(keys: readonly ListedKey[]): Uint8Array {
  const writer = new ByteWriter()
  for (const { key, createIndex, modifyIndex, valueBytes } of keys) {
    writer.bytes(key).f64(createIndex).f64(modifyIndex).u32(valueBytes)
  }
  return writer.view()
}

/** @throws DecodeError */
export function decodeKeys(bytes: Uint8Array): ListedKey[] {
  const reader = new ByteReader(bytes)
  const keys: ListedKey[] = []
  while (reader.remaining > 0) {
    const key = reader.bytes()
    const createIndex = reader.f64()
    const modifyIndex = reader.f64()
    keys.push({ key, createIndex, modifyIndex, valueBytes: reader.u32() })
  }
  return keys
}

/** The applied position and what belongs to it. Written in the same batch as the data. */
export interface Progress {
  readonly identity: Identity
  /** position of the last applied log entry */
  readonly position: LogPosition
  readonly configuration: Uint8Array
  /** bytes of the `StateHash` */
  readonly chain: Uint8Array
  /** the log's time, Unix ms */
  readonly nowMs: number
  readonly checksumTotal: ChecksumTotal
}

/**
 * Number and checksums of all other key-value pairs in LevelDB. It reveals a pair that is missing
 * or older than it should be, which the pair's own checksum cannot.
 */
export interface ChecksumTotal {
  readonly pairs: number
  /** sum of the checksums, modulo 2^32 */
  readonly sum: number
}

export const NO_PAIRS: ChecksumTotal = { pairs: 0, sum: 0 }
const PROGRESS_VERSION = 1
const CHECKSUM_BYTES = 4

/** The value that is stored under `key`: a checksum of key and body, then the body. */
export function withChecksum(key: Uint8Array, body: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(CHECKSUM_BYTES + body.length)
  bytes.writeUInt32LE(crc32(body, crc32(key)))
  bytes.set(body, CHECKSUM_BYTES)
  return bytes
}

/**
 * Returns the body of a stored value.
 * @throws DecodeError if key or value changed after they were written
 */
export function withoutChecksum(key: Uint8Array, value: Uint8Array): Uint8Array {
  const body = value.subarray(CHECKSUM_BYTES)
  if (value.length < CHECKSUM_BYTES || crc32(body, crc32(key)) !== checksumOf(value)) {
    throw new DecodeError('a key or its value differs from its checksum')
  }
  return body
}

export function addPair({ pairs, sum }: ChecksumTotal, value: Uint8Array): ChecksumTotal {
  return { pairs: pairs + 1, sum: (sum + checksumOf(value)) >>> 0 }
}

export function removePair({ pairs, sum }: ChecksumTotal, value: Uint8Array): ChecksumTotal {
  return { pairs: pairs - 1, sum: (sum - checksumOf(value)) >>> 0 }
}

export function isSameTotal(a: ChecksumTotal, b: ChecksumTotal): boolean {
  return a.pairs === b.pairs && a.sum === b.sum
}

export function encodeProgress(progress: Progress): Uint8Array {
  const { identity, position, checksumTotal } = progress
  const writer = new ByteWriter().u8(PROGRESS_VERSION)
  for (const name of [identity.clusterId, identity.nodeId, identity.incarnation]) {
    writer.bytes(Buffer.from(name))
  }
  writer.f64(position.index).f64(position.term)
  writer.bytes(progress.configuration).bytes(progress.chain).f64(progress.nowMs)
  return writer.f64(checksumTotal.pairs).u32(checksumTotal.sum).view()
}

/** @throws DecodeError */
export function decodeProgress(bytes: Uint8Array): Progress {
  const reader = new ByteReader(bytes)
  reader.expect(PROGRESS_VERSION, 'version of the applied position')
  const text = () => Buffer.from(reader.bytes()).toString()
  const identity = { clusterId: text(), nodeId: asNodeId(text()), incarnation: text() }
  const position = { index: asLogIndex(reader.f64()), term: asTerm(reader.f64()) }
  const configuration = reader.bytes().slice()
  const chain = reader.bytes().slice()
  const nowMs = reader.f64()
  const checksumTotal = { pairs: reader.f64(), sum: reader.u32() }
  reader.end()
  return { identity, position, configuration, chain, nowMs, checksumTotal }
}

export function toApplied({ position, configuration, chain }: Progress): Applied {
  return { ...position, configuration, chainHash: new StateHash(chain).hash() }
}

function checksumOf(value: Uint8Array): number {
  return bufferOf(value).readUInt32LE()
}
