import { asCount, ByteReader, ByteWriter } from '../../lib/pure/bytes.ts'
import type { Idempotency } from '../../sdk/engine/state-machine.ts'

/**
 * The payload of a `command` entry in the log. It is stored data: never change how a field is
 * encoded.
 *
 *     version u8 = 1 │ kind u8 │ time f64 │ key and request hash, unless kind is PLAIN │ command
 */
export interface Envelope {
  /** The cluster's time when the leader appended the command, Unix ms. */
  readonly timeMs: number
  readonly idempotency: Idempotency | null
  readonly command: Uint8Array
}

const VERSION = 1
const PLAIN = 0
const IDEMPOTENT = 1
/** Like `IDEMPOTENT`, with `keepsYoung`. It needs feature level 11. */
const KEEPING = 2
const HASH_BYTES = 32
/** Size of version, kind and time. */
const HEADER_BYTES = 10

export function encodeEnvelope({ timeMs, idempotency, command }: Envelope): Uint8Array {
  const writer = new ByteWriter(HEADER_BYTES + command.length + (idempotency === null ? 0 : 320))
  const keyKind = idempotency?.keepsYoung ? KEEPING : IDEMPOTENT
  writer
    .u8(VERSION)
    .u8(idempotency === null ? PLAIN : keyKind)
    .f64(timeMs)
  if (idempotency !== null) writer.ascii(idempotency.key).raw(idempotency.requestHash)
  return writer.raw(command).view()
}

/**
 * The result has views of the payload, not copies.
 * @throws DecodeError for an envelope of another version. The node then stops, since it cannot know
 * what a newer member has written
 */
export function decodeEnvelope(payload: Uint8Array): Envelope {
  if (payload.length >= HEADER_BYTES && payload[0] === VERSION && payload[1] === PLAIN) {
    return { timeMs: timeOf(payload), idempotency: null, command: payload.subarray(HEADER_BYTES) }
  }
  const reader = new ByteReader(payload)
  reader.expect(VERSION, 'envelope version')
  const kind = reader.u8()
  const timeMs = reader.f64()
  const idempotency = kind === PLAIN ? null : readIdempotency(reader, kind)
  return { timeMs, idempotency, command: reader.raw(reader.remaining) }
}

function readIdempotency(reader: ByteReader, kind: number): Idempotency {
  const key = reader.ascii()
  const requestHash = reader.raw(HASH_BYTES)
  return kind === KEEPING ? { key, requestHash, keepsYoung: true } : { key, requestHash }
}

/** Shared by all calls: a new view for each entry would cost more than the rest of the decoding. */
const timeView = new DataView(new ArrayBuffer(8))

/** Replaces the time of encoded envelopes that are not in the log yet. */
export function stamp(
  proposals: readonly { readonly payload: Uint8Array }[],
  timeMs: number,
): void {
  timeView.setFloat64(0, timeMs, true)
  for (const { payload } of proposals)
    for (let at = 0; at < 8; at++) payload[2 + at] = timeView.getUint8(at)
}

/** Reads the time of a payload with a complete header. */
function timeOf(payload: Uint8Array): number {
  for (let at = 0; at < 8; at++) timeView.setUint8(at, payload[2 + at] as number)
  return asCount(timeView.getFloat64(0, true))
}
