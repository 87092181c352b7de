import { unreachable } from '../../lib/pure/assert.ts'
import { type ByteReader, type ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import {
  decodeEntry,
  decodeSnapshotHeader,
  ENTRY_OVERHEAD_BYTES,
  encodeEntry,
  encodeSnapshotHeader,
} from '../../raft/codec.ts'
import type { Message } from '../../raft/messages.ts'
import {
  asLogIndex,
  asTerm,
  type Entry,
  type LogIndex,
  type LogPosition,
  type NodeId,
  type Term,
} from '../../raft/types.ts'

/** First byte of a message. On the wire: never change a number or use it for something else. */
const CODES = {
  'request-vote': 1,
  'request-vote-reply': 2,
  'append-entries': 3,
  'append-entries-reply': 4,
  'append-entries-refusal': 5,
  heartbeat: 6,
  'heartbeat-reply': 7,
  'read-index': 8,
  'read-index-reply': 9,
  'timeout-now': 10,
  'install-snapshot': 11,
} as const satisfies Record<Message['kind'], number>

const KINDS = new Map<number, Message['kind']>(
  Object.entries(CODES).map(([kind, code]) => [code, kind as Message['kind']]),
)

/** Upper bound for the fields of fixed length of any message. */
const FIXED_BYTES_MAX = 48

/**
 * The sender and the receiver of a verified connection. Messages do not contain them, so that a node cannot send in the
 * name of another.
 */
export interface Direction {
  readonly from: NodeId
  readonly to: NodeId
}

/** Upper bound for the encoded size, for allocating a buffer. */
export function messageBytesMax(message: Message): number {
  if (message.kind === 'install-snapshot') {
    const { configuration, id, sha256 } = message.header
    return FIXED_BYTES_MAX + configuration.length + id.length + sha256.length
  }
  if (message.kind === 'request-vote') return FIXED_BYTES_MAX + message.incarnation.length
  if (message.kind !== 'append-entries') return FIXED_BYTES_MAX
  let bytes = FIXED_BYTES_MAX
  for (const entry of message.entries) bytes += ENTRY_OVERHEAD_BYTES + entry.payload.length
  return bytes
}

/** Writes the kind (u8), the term (f64) and the fields of that kind; without `from` and `to`, see `Direction`. */
export function encodeMessage(writer: ByteWriter, message: Message): void {
  writer.u8(CODES[message.kind]).f64(message.term)
  switch (message.kind) {
    case 'request-vote':
      writer.u8(Number(message.preVote)).u8(Number(message.transfer)).ascii(message.incarnation)
      encodePosition(writer, message.last)
      encodePosition(writer, message.commit)
      return
    case 'request-vote-reply':
      writer.u8(Number(message.preVote)).u8(Number(message.granted))
      encodePosition(writer, message.commit)
      return
    case 'append-entries':
      encodePosition(writer, message.prev)
      writer.f64(message.commit).u32(message.entries.length)
      for (const entry of message.entries) encodeEntry(writer, entry)
      return
    case 'append-entries-reply':
      writer.f64(message.match)
      return
    case 'append-entries-refusal':
      writer.f64(message.prevIndex)
      encodePosition(writer, message.hint)
      return
    case 'heartbeat':
      writer.f64(message.commit).f64(message.roundId)
      return
    case 'heartbeat-reply':
      writer.f64(message.roundId).f64(message.neededSnapshot)
      return
    case 'read-index':
      writer.f64(message.roundId)
      return
    case 'read-index-reply':
      writer.f64(message.roundId).f64(message.index)
      return
    case 'timeout-now':
      return
    case 'install-snapshot':
      encodeSnapshotHeader(writer, message.header)
      return
    default:
      unreachable(message)
  }
}

/**
 * Reads one message and validates it: numbers are whole and in [0, 2^53), entries follow `prev` without a gap, and their
 * terms never decrease and never exceed the message's term. Payloads are views of the input.
 * @throws DecodeError
 */
export function decodeMessage(reader: ByteReader, direction: Direction): Message {
  const code = reader.u8()
  const kind = KINDS.get(code)
  if (kind === undefined) throw new DecodeError(`unknown message kind ${code}`)
  // Each case builds the whole object: spreading common fields into it would make it slow to create and to read.
  const { from, to } = direction
  const term = decodeTerm(reader)
  switch (kind) {
    case 'request-vote': {
      const preVote = decodeFlag(reader)
      const transfer = decodeFlag(reader)
      const incarnation = reader.ascii()
      const last = decodePosition(reader)
      if (last.term > term)
        throw new DecodeError('a vote request with a term lower than the term of its last entry')
      const commit = decodePosition(reader)
      if (commit.index > last.index || commit.term > last.term) {
        throw new DecodeError('a vote request with a commit position after its last entry')
      }
      return { kind, from, to, term, preVote, transfer, incarnation, last, commit }
    }
    case 'request-vote-reply': {
      const preVote = decodeFlag(reader)
      const granted = decodeFlag(reader)
      const commit = decodePosition(reader)
      if (commit.term > term)
        throw new DecodeError('a vote reply with a commit position of a later term')
      return { kind, from, to, term, preVote, granted, commit }
    }
    case 'append-entries': {
      const prev = decodePosition(reader)
      const commit = decodeIndex(reader)
      return {
        kind,
        from,
        to,
        term,
        prev,
        commit,
        entries: decodeEntries(reader, prev, term),
      }
    }
    case 'append-entries-reply':
      return { kind, from, to, term, match: decodeIndex(reader) }
    case 'append-entries-refusal':
      return { kind, from, to, term, prevIndex: decodeIndex(reader), hint: decodePosition(reader) }
    case 'heartbeat':
      return { kind, from, to, term, commit: decodeIndex(reader), roundId: reader.f64() }
    case 'heartbeat-reply':
      return { kind, from, to, term, roundId: reader.f64(), neededSnapshot: decodeIndex(reader) }
    case 'read-index':
      return { kind, from, to, term, roundId: reader.f64() }
    case 'read-index-reply':
      return { kind, from, to, term, roundId: reader.f64(), index: decodeIndex(reader) }
    case 'timeout-now':
      return { kind, from, to, term }
    case 'install-snapshot': {
      const header = decodeSnapshotHeader(reader)
      if (header.position.term > term) {
        throw new DecodeError('a snapshot of a later term than its message')
      }
      return { kind, from, to, term, header }
    }
    default:
      return unreachable(kind)
  }
}

function encodePosition(writer: ByteWriter, position: LogPosition): void {
  writer.f64(position.index).f64(position.term)
}

/** Allocates nothing by the announced count, which could be false: each entry has to be present in the input. */
function decodeEntries(reader: ByteReader, prev: LogPosition, term: Term): readonly Entry[] {
  const count = reader.u32()
  const entries: Entry[] = []
  let before = prev
  for (let i = 0; i < count; i++) {
    const entry = decodeEntry(reader)
    if (entry.index !== before.index + 1) throw new DecodeError('entries with a gap between them')
    if (entry.term < before.term || entry.term < 1)
      throw new DecodeError('entries with decreasing terms')
    const isFlag = entry.kind === 'check' && entry.payload.length === 1 && entry.payload[0] === 1
    const hasNoPayload = entry.kind === 'no-op' || entry.kind === 'check'
    if (hasNoPayload && entry.payload.length > 0 && !isFlag) {
      throw new DecodeError(`a ${entry.kind} entry with a payload`)
    }
    entries.push(entry)
    before = entry
  }
  if (before.term > term) throw new DecodeError('entries of a later term than their message')
  return entries
}

/** `+ 0` turns −0 into 0: both pass as a count, but they are not strictly equal in tests and logs. */
function decodeTerm(reader: ByteReader): Term {
  return asTerm(reader.f64() + 0)
}

function decodeIndex(reader: ByteReader): LogIndex {
  return asLogIndex(reader.f64() + 0)
}

function decodePosition(reader: ByteReader): LogPosition {
  return { index: decodeIndex(reader), term: decodeTerm(reader) }
}

function decodeFlag(reader: ByteReader): boolean {
  const value = reader.u8()
  if (value > 1) throw new DecodeError(`a flag with the value ${value}; 0 or 1 is allowed`)
  return value === 1
}
