import { createHash } from 'node:crypto'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Identity,
  type LogPosition,
} from '../../../raft/types.ts'
import { MemoryIdempotencyStore } from '../../../sdk/engine/idempotency.ts'

/**
 * Content of the file in which a MemoryMachine is stored, `<name>.image`. Snapshots have the same
 * format.
 */
export interface EngineImage {
  /** name of the state machine */
  readonly machine: string
  readonly identity: Identity
  readonly position: LogPosition
  /** active cluster membership at `position` */
  readonly configuration: Uint8Array
  /** `StateHash.bytes()` */
  readonly stateHash: Uint8Array
  /** the log's time, Unix ms */
  readonly nowMs: number
  readonly idempotency: MemoryIdempotencyStore
  /** what the author's `snapshot` returned */
  readonly state: Uint8Array
}

/** "RNMI" and the version of the format. */
const MAGIC = [0x52, 0x4e, 0x4d, 0x49, 1] as const
const DIGEST_BYTES = 32
/** Initial capacity for everything before the author's state. */
const HEADER_CAPACITY = 4096

/**
 * Encodes the fields in the order below, followed by a SHA-256 of everything before it. The format
 * is frozen.
 */
export function encodeImage(image: EngineImage): Uint8Array {
  const { identity, position, idempotency, state } = image
  const writer = new ByteWriter(HEADER_CAPACITY + state.length)
  for (const byte of MAGIC) writer.u8(byte)
  writer.ascii(image.machine)
  for (const name of [identity.clusterId, identity.nodeId, identity.incarnation]) {
    writer.bytes(Buffer.from(name))
  }
  writer.f64(position.index).f64(position.term)
  writer.bytes(image.configuration).bytes(image.stateHash).f64(image.nowMs)
  idempotency.writeTo(writer)
  writer.bytes(state)
  return writer.raw(digestOf(writer.view())).view()
}

/**
 * Decodes what `encodeImage` wrote. `state` is a view of `bytes`.
 * @throws DecodeError if a single byte has changed
 */
export function decodeImage(bytes: Uint8Array): EngineImage {
  const end = bytes.length - DIGEST_BYTES
  if (end < MAGIC.length) throw new DecodeError(`${bytes.length} bytes are too few for a snapshot`)
  const body = bytes.subarray(0, end)
  if (Buffer.compare(digestOf(body), bytes.subarray(end)) !== 0) {
    throw new DecodeError('the SHA-256 at its end does not match its content')
  }
  const reader = new ByteReader(body)
  for (const byte of MAGIC) reader.expect(byte, 'magic byte')
  const machine = reader.ascii()
  const identity: Identity = {
    clusterId: textOf(reader.bytes()),
    nodeId: asNodeId(textOf(reader.bytes())),
    incarnation: textOf(reader.bytes()),
  }
  const position = { index: asLogIndex(reader.f64()), term: asTerm(reader.f64()) }
  const configuration = reader.bytes().slice()
  const stateHash = reader.bytes().slice()
  const nowMs = reader.f64()
  const idempotency = MemoryIdempotencyStore.readFrom(reader)
  const state = reader.bytes()
  reader.end()
  return { machine, identity, position, configuration, stateHash, nowMs, idempotency, state }
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString()
}

function digestOf(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest()
}
