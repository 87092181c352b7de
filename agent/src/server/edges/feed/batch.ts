/** The bodies of what a voter signs (signatures.ts). Each `…Of` and `read…` throws DecodeError, and checks no signature. */
import { type ByteReader, type ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import {
  decodeEntry,
  decodeSnapshotHeader,
  encodeEntry,
  encodeSnapshotHeader,
} from '../../../raft/codec.ts'
import {
  asLogIndex,
  asTerm,
  type Entry,
  type LogPosition,
  type SnapshotHeader,
} from '../../../raft/types.ts'
import type { SignedBatch, SignedSnapshot } from './feed-api.ts'
import { type Envelope, envelopeOf, type Signer, seal } from './signatures.ts'

/** A time on the monotonic clock of one process of a voter. */
export interface VoterTime {
  /** Random, drawn when the process begins to feed. */
  readonly run: number
  readonly ms: number
}

/** A batch without entries is a heartbeat: `after` and `last` are equal. */
export interface BatchHead {
  readonly after: LogPosition
  readonly last: LogPosition
  /** The state hash after `last`; empty if the voter has applied further entries. */
  readonly stateHash: Uint8Array
  /** Each write that was acknowledged before this time is at or before `last`. Null: not known. */
  readonly currentAt: VoterTime | null
}

/** The two positions; the state hash; a flag u8, and the time if it is 1; then the entries, up to the signature. */
export function signBatch(signer: Signer, head: BatchHead, entries: readonly Entry[]): SignedBatch {
  const { after, last, stateHash, currentAt } = head
  const bytes = seal(signer, 'batch', body => {
    body.f64(after.index).f64(after.term).f64(last.index).f64(last.term).bytes(stateHash)
    body.u8(Number(currentAt !== null))
    if (currentAt !== null) writeTime(body, currentAt)
    for (const entry of entries) encodeEntry(body, entry)
  })
  return { after: after.index, last: last.index, bytes }
}

export function readBatchHead({ body }: Envelope): BatchHead {
  const position = () => ({ index: asLogIndex(body.f64()), term: asTerm(body.f64()) })
  const after = position()
  const last = position()
  const stateHash = body.bytes()
  return { after, last, stateHash, currentAt: body.u8() === 1 ? readTime(body) : null }
}

/** After `readBatchHead`. */
export function readEntries({ body }: Envelope): Entry[] {
  const entries: Entry[] = []
  while (body.remaining > 0) entries.push(decodeEntry(body))
  return entries
}

/** For a batch from the edge's own disk. */
export function entriesOf(bytes: Uint8Array): Entry[] {
  const envelope = envelopeOf('batch', bytes)
  readBatchHead(envelope)
  return readEntries(envelope)
}

export function signSnapshot(signer: Signer, header: SnapshotHeader): SignedSnapshot {
  return { header, bytes: seal(signer, 'snapshot', body => encodeSnapshotHeader(body, header)) }
}

export function snapshotOf(bytes: Uint8Array): SignedSnapshot {
  return { header: decodeSnapshotHeader(envelopeOf('snapshot', bytes).body), bytes }
}

/** The voter's clock has not passed `time`, although the voter has seen `nonce`. */
export interface ClockReading {
  readonly nonce: Uint8Array
  readonly time: VoterTime
  /** The cluster's time. Missing while the voter has not measured it. */
  readonly clusterMs?: number | undefined
}

export function signClock(signer: Signer, { nonce, time, clusterMs }: ClockReading): Uint8Array {
  return seal(signer, 'clock', body => {
    writeTime(body.bytes(nonce), time)
    if (clusterMs !== undefined) body.f64(clusterMs)
  })
}

export function readClock({ body }: Envelope): ClockReading {
  const reading = { nonce: body.bytes(), time: readTime(body) }
  return body.remaining > 0 ? { ...reading, clusterMs: body.f64() } : reading
}

/** Who the voters were at a log index. See handovers.ts. */
export interface Handover {
  readonly index: number
  readonly voters: readonly { readonly name: string; readonly key: string }[]
}

export function signHandover(signer: Signer, { index, voters }: Handover): Uint8Array {
  return seal(signer, 'handover', body => {
    body.f64(index)
    for (const { name, key } of voters) body.ascii(name).raw(Buffer.from(key, 'base64url'))
  })
}

export function readHandover({ body }: Envelope): Handover {
  const index = body.f64()
  const voters = []
  while (body.remaining > 0) {
    voters.push({ name: body.ascii(), key: Buffer.from(body.raw(32)).toString('base64url') })
  }
  if (voters.length === 0) throw new DecodeError('a handover message does not name a voter')
  return { index, voters }
}

function writeTime(body: ByteWriter, { run, ms }: VoterTime): void {
  body.f64(run).f64(ms)
}

function readTime(body: ByteReader): VoterTime {
  return { run: body.f64(), ms: body.f64() }
}
