/** Everything that verified peers exchange after the handshake: messages, snapshot chunks, notices and pings. */

import { ByteReader, DecodeError } from '../../lib/pure/bytes.ts'
import { decodeSnapshotHeader, encodeSnapshotHeader } from '../../raft/codec.ts'
import { LEDGER_BYTES_MAX } from '../../raft/ledger.ts'
import type { Message } from '../../raft/messages.ts'
import type { SnapshotHeader } from '../../raft/types.ts'
import { NOTICE_BYTES_MAX } from '../api/notices.ts'
import { BODY_BYTES_MAX, BODY_TYPE, encodeFrame } from './frame.ts'
import { decodeHandshake } from './handshake.ts'
import { type Direction, decodeMessage, encodeMessage, messageBytesMax } from './message-codec.ts'
import { CHUNK_BYTES_MAX, type ChunkAnswer, type SnapshotChunk } from './transport.ts'

/** Sent often enough to show that the sender is alive; answered by `PONG_FRAME`. */
export const PING_FRAME = encodeFrame(body => body.u8(BODY_TYPE.ping))
export const PONG_FRAME = encodeFrame(body => body.u8(BODY_TYPE.pong))

/**
 * Announces that a new connection replaces this one after the credentials have changed. The side that dialled sends it
 * before it opens the new connection; the side that accepted sends it to ask for that.
 */
export const RENEW_FRAME = encodeFrame(body => body.u8(BODY_TYPE.renew))

/**
 * Encodes the messages of one event-loop tick: in one frame, or in several if they do not fit.
 * @param bodyBytesMax larger messages are left out, since the peer would refuse them
 */
export function encodeMessages(
  messages: readonly Message[],
  bodyBytesMax = BODY_BYTES_MAX,
): { readonly frames: readonly Uint8Array[]; readonly leftOut: number } {
  const frames: Uint8Array[] = []
  let leftOut = 0
  let group: Message[] = []
  let bytes = 1
  const finish = () => {
    if (group.length > 0) frames.push(messagesFrame(group, bytes))
    group = []
    bytes = 1
  }
  for (const message of messages) {
    const size = messageBytesMax(message)
    if (1 + size > bodyBytesMax) {
      leftOut++
      continue
    }
    if (bytes + size > bodyBytesMax) finish()
    group.push(message)
    bytes += size
  }
  finish()
  return { frames, leftOut }
}

function messagesFrame(messages: readonly Message[], bytes: number): Uint8Array {
  return encodeFrame(body => {
    body.u8(BODY_TYPE.messages)
    for (const message of messages) encodeMessage(body, message)
  }, bytes)
}

/**
 * Reads the messages of a body of type `BODY_TYPE.messages`.
 * @throws DecodeError
 */
export function decodeMessages(body: Uint8Array, direction: Direction): Message[] {
  const reader = new ByteReader(body, 1)
  const messages: Message[] = []
  while (reader.remaining > 0) messages.push(decodeMessage(reader, direction))
  return messages
}

/** Far more than the members need, and a full ledger. Every chunk contains a configuration. */
const CONFIGURATION_BYTES_MAX = 64 * 1024 + LEDGER_BYTES_MAX
const WHY_CHARACTERS_MAX = 600
/** Ids become part of a file name, so only these characters are accepted. */
const SNAPSHOT_ID = /^[0-9a-z-]{1,64}$/

/** On the wire: never change a number. */
const CHUNK_ANSWER = { held: 1, complete: 2, refused: 3 } as const

/** Header, offset f64, bytes. */
export function chunkFrame({ header, offset, bytes }: SnapshotChunk): Uint8Array {
  const capacity = 512 + header.configuration.length + bytes.length
  return encodeFrame(body => {
    encodeSnapshotHeader(body.u8(BODY_TYPE.chunk), header)
    body.f64(offset).bytes(bytes)
  }, capacity)
}

/**
 * Reads a body of type `BODY_TYPE.chunk`; `bytes` is a view of the input.
 * @throws DecodeError, also if the numbers contradict each other
 */
export function decodeChunk(body: Uint8Array): SnapshotChunk {
  const reader = new ByteReader(body, 1)
  const header = decodeSnapshotHeader(reader)
  const offset = reader.f64() + 0
  const bytes = reader.bytes()
  reader.end()
  checkHeader(header)
  if (bytes.length > CHUNK_BYTES_MAX) {
    throw new DecodeError(`a chunk of ${bytes.length} bytes; ${CHUNK_BYTES_MAX} are allowed`)
  }
  if (offset + bytes.length > header.bytes) {
    throw new DecodeError(`a chunk that ends after its snapshot of ${header.bytes} bytes`)
  }
  return { header, offset, bytes }
}

function checkHeader({ id, bytes, position, configuration }: SnapshotHeader): void {
  if (!SNAPSHOT_ID.test(id)) throw new DecodeError('a snapshot with a malformed id')
  if (bytes === 0) throw new DecodeError('a snapshot of 0 bytes')
  if (position.index === 0 || position.term === 0) {
    throw new DecodeError('a snapshot at index 0 or of term 0')
  }
  if (configuration.length > CONFIGURATION_BYTES_MAX) {
    throw new DecodeError(`a snapshot with a configuration of ${configuration.length} bytes`)
  }
}

export function chunkAnswerFrame(answer: ChunkAnswer): Uint8Array {
  return encodeFrame(body => {
    body.u8(BODY_TYPE.chunkAnswer).u8(CHUNK_ANSWER[answer.kind])
    if (answer.kind === 'held') body.f64(answer.bytes)
    if (answer.kind === 'refused') body.bytes(Buffer.from(answer.why.slice(0, WHY_CHARACTERS_MAX)))
  })
}

/**
 * Reads a body of type `BODY_TYPE.chunkAnswer`.
 * @throws DecodeError
 */
export function decodeChunkAnswer(body: Uint8Array): ChunkAnswer {
  const reader = new ByteReader(body, 1)
  const answer = readAnswer(reader)
  reader.end()
  return answer
}

function readAnswer(reader: ByteReader): ChunkAnswer {
  const kind = reader.u8()
  if (kind === CHUNK_ANSWER.held) return { kind: 'held', bytes: reader.f64() + 0 }
  if (kind === CHUNK_ANSWER.complete) return { kind: 'complete' }
  if (kind !== CHUNK_ANSWER.refused) throw new DecodeError(`unknown response to a chunk: ${kind}`)
  // Control characters could forge a log line or change a terminal.
  const why = Buffer.from(reader.bytes()).toString().replaceAll(/\p{C}/gu, '?')
  return { kind: 'refused', why: why.slice(0, WHY_CHARACTERS_MAX) }
}

export function noticeFrame(notice: Uint8Array): Uint8Array {
  return encodeFrame(body => {
    body.u8(BODY_TYPE.notice).raw(notice)
  }, 1 + notice.length)
}

function decodeNotice(body: Uint8Array): Uint8Array {
  const length = body.length - 1
  if (length > NOTICE_BYTES_MAX) {
    throw new DecodeError(`a notice of ${length} bytes; ${NOTICE_BYTES_MAX} are allowed`)
  }
  return body.subarray(1)
}

/** Everything that arrived together from a verified peer. */
export interface ReceivedBatch {
  readonly messages: Message[]
  readonly notices: Uint8Array[]
  chunk: SnapshotChunk | null
  /** see `RENEW_FRAME` */
  renew: boolean
}

/**
 * @param isAnswering the previous chunk of this peer has not been answered yet, so there must be no other
 * @throws DecodeError
 */
export function decodeBatch(
  bodies: readonly Uint8Array[],
  direction: Direction,
  isAnswering: boolean,
): ReceivedBatch {
  const batch: ReceivedBatch = { messages: [], notices: [], chunk: null, renew: false }
  for (const body of bodies) {
    switch (body[0]) {
      case BODY_TYPE.messages:
        for (const message of decodeMessages(body, direction)) batch.messages.push(message)
        break
      case BODY_TYPE.chunk:
        if (isAnswering || batch.chunk !== null) {
          throw new DecodeError('a chunk before the response to the previous one')
        }
        batch.chunk = decodeChunk(body)
        break
      case BODY_TYPE.notice:
        batch.notices.push(decodeNotice(body))
        break
      case BODY_TYPE.ping:
        expectNoContent(body)
        break
      case BODY_TYPE.renew:
        expectNoContent(body)
        batch.renew = true
        break
      case BODY_TYPE.refusal:
        throw refusalError(body)
      default:
        throw new DecodeError(`a frame of unknown type ${body[0]}`)
    }
  }
  return batch
}

function expectNoContent(body: Uint8Array): void {
  if (body.length > 1) throw new DecodeError(`a frame of type ${body[0]} with unexpected content`)
}

/** The peer that has dialled knows this node with another incarnation. */
export class IncarnationRefused extends DecodeError {}

/** A peer refuses this node later than in the handshake, for example because it was removed meanwhile. */
function refusalError(body: Uint8Array): DecodeError {
  const refusal = decodeHandshake(body)
  if (refusal.kind !== 'refusal') return new DecodeError('a malformed refusal')
  const text = `refused by it: ${refusal.reason}`
  return refusal.stranger ? new IncarnationRefused(text) : new DecodeError(text)
}
