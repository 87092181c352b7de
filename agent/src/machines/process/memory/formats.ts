/** The batches and snapshots of a deployed state machine. Both formats are stored data. */

import { hash } from 'node:crypto'
import { promisify } from 'node:util'
import { deflateRaw } from 'node:zlib'
import { unpack } from '../../../lib/os/unpack.ts'
import { ByteReader, ByteWriter } from '../../../lib/pure/bytes.ts'
import { MemoryIdempotencyStore, type Retention } from '../../../sdk/engine/idempotency.ts'
import type { CommandKey, FailedCommand } from '../../../sdk/machine/contract/command-keys.ts'
import type { Snapshot, StateSource, Taken } from '../../shared/protocol.ts'
import type { Command } from '../machine-state.ts'

/** Formats 1 and 2 are only read. */
const BATCH_FORMAT = 1
/** This format has `indexBase` too. */
const BASED_BATCH_FORMAT = 2
/** This format has the same fields as format 2, and runs with `keepsKeys`. */
const KEY_KEEPING_BATCH_FORMAT = 3
/** This is format 3 in which each key is followed by the failures that are stored with its command. */
const FAILURES_BATCH_FORMAT = 4
/** This format has the same fields as format 4, and runs with `keepsYoung`. It needs feature level 11. */
const YOUNG_KEEPING_BATCH_FORMAT = 5
const SNAPSHOT_FORMAT = 1
/** A snapshot travels in parts of this size, each compressed by itself. */
export const PART_BYTES = 512 * 1024
/** If the results for `Idempotency-Key` are larger, the oldest are deleted. It changes results, so it is equal on all nodes. */
const RESULTS_BYTES_MAX = 32 * 1024 * 1024

/** What `Date` and the sources of random values give to the user's code. */
export interface Moment extends Retention {
  readonly timeMs: number
  readonly seed: Uint8Array
  /** A command's `index` is this base plus the command's number. Default: 0. */
  readonly indexBase?: number
}

/** A batch without commands is a *mark*. */
export interface CommandBatch extends Moment {
  readonly commands: readonly Command[]
  /** The SHA-256 of the results, or in a mark that of the state. */
  readonly hash: Uint8Array
}

/** The commands must have run with `keepsKeys`. */
export function encodeBatch({
  timeMs,
  seed,
  indexBase = 0,
  keepsYoung,
  hash,
  commands,
}: Omit<CommandBatch, 'keepsKeys'>): Uint8Array {
  const writer = new ByteWriter()
  const hasFailures =
    keepsYoung || commands.some(({ idempotency }) => idempotency?.failures?.length)
  const older = hasFailures ? FAILURES_BATCH_FORMAT : KEY_KEEPING_BATCH_FORMAT
  writer.u8(keepsYoung ? YOUNG_KEEPING_BATCH_FORMAT : older).f64(indexBase)
  writer.f64(timeMs).bytes(seed).bytes(hash)
  for (const { bytes, idempotency } of commands) {
    writer.bytes(bytes).ascii(idempotency?.key ?? '')
    if (idempotency === null) continue
    const { requestHash, failures = [] } = idempotency
    writer.bytes(requestHash)
    if (hasFailures) writer.u32(failures.length)
    for (const failed of failures)
      writer.ascii(failed.key).bytes(failed.requestHash).ascii(failed.code)
  }
  return writer.view()
}

/** @throws DecodeError */
export function decodeBatch(encoded: Uint8Array): CommandBatch {
  const reader = new ByteReader(plain(encoded))
  const keepsYoung = encoded[0] === YOUNG_KEEPING_BATCH_FORMAT
  const hasFailures = keepsYoung || encoded[0] === FAILURES_BATCH_FORMAT
  const keepsKeys = hasFailures || encoded[0] === KEY_KEEPING_BATCH_FORMAT
  const isBased = keepsKeys || encoded[0] === BASED_BATCH_FORMAT
  if (isBased) reader.u8()
  else reader.expect(BATCH_FORMAT, 'format of a batch')
  const indexBase = isBased ? reader.f64() : 0
  const head = { timeMs: reader.f64(), seed: reader.bytes(), hash: reader.bytes() }
  const commands: Command[] = []
  while (reader.remaining > 0) {
    const bytes = reader.bytes()
    const key = reader.ascii()
    commands.push({ bytes, idempotency: key === '' ? null : readKey(key, reader, hasFailures) })
  }
  return { ...head, indexBase, keepsKeys, ...(keepsYoung && { keepsYoung }), commands }
}

function readKey(key: string, reader: ByteReader, hasFailures: boolean): CommandKey {
  const requestHash = reader.bytes()
  if (!hasFailures) return { key, requestHash }
  const failures: FailedCommand[] = []
  for (let left = reader.u32(); left > 0; left--)
    failures.push({ key: reader.ascii(), requestHash: reader.bytes(), code: reader.ascii() })
  return { key, requestHash, failures }
}

/** What belongs to the state besides the user's own. */
export interface Progress {
  /** The number of commands so far. With `indexBase`, it is the `index` of the last one. */
  commands: number
  /** The time of the last command, in Unix ms. */
  timeMs: number
  readonly results: MemoryIdempotencyStore
}

export function noProgress(): Progress {
  const results = new MemoryIdempotencyStore(undefined, RESULTS_BYTES_MAX)
  return { commands: 0, timeMs: 0, results }
}

/** @param state what the user's `snapshot` has returned */
export function encodeSnapshot(progress: Progress, state: Uint8Array): Uint8Array {
  const writer = new ByteWriter().u8(SNAPSHOT_FORMAT).f64(progress.commands).f64(progress.timeMs)
  progress.results.writeTo(writer)
  return writer.bytes(state).view()
}

/** @throws DecodeError */
export function decodeSnapshot(encoded: Uint8Array): { progress: Progress; state: Uint8Array } {
  const reader = new ByteReader(plain(encoded))
  reader.expect(SNAPSHOT_FORMAT, 'format of a snapshot')
  const progress = {
    commands: reader.f64(),
    timeMs: reader.f64(),
    results: MemoryIdempotencyStore.readFrom(reader, RESULTS_BYTES_MAX),
  }
  const state = reader.bytes().slice()
  reader.end()
  return { progress, state }
}

/** `slice` of a `Buffer` does not copy. */
function plain(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** A snapshot on its way out of this process. */
export class KeptSnapshot {
  readonly encoded: Uint8Array
  readonly taken: Taken

  constructor(encoded: Uint8Array, taken: Taken) {
    this.encoded = encoded
    this.taken = taken
  }

  part(part: number): Promise<Uint8Array> {
    const bytes = this.encoded.subarray(part * PART_BYTES, (part + 1) * PART_BYTES)
    return promisify(deflateRaw)(bytes, { level: 1 })
  }
}

/** Returns null if the snapshot was replaced meanwhile. */
export async function fetchSnapshot(
  source: StateSource,
): Promise<{ readonly snapshot: Snapshot; readonly encoded: Uint8Array } | null> {
  const snapshot = await source.readSnapshot()
  if (snapshot === null) return null
  const encoded = new Uint8Array(snapshot.bytes)
  for (let part = 0; part < snapshot.parts; part++) {
    const packed = await source.readPart(snapshot.id, part)
    if (packed === null) return null
    encoded.set(unpack('deflate', packed, PART_BYTES), part * PART_BYTES)
  }
  if (hash('sha256', encoded) !== snapshot.hash) throw new Error('the stored snapshot is damaged')
  return { snapshot, encoded }
}
