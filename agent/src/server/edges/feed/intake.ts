/** The only way into an edge's state: it checks what a parent has sent, whoever that is, and passes it to the node. */
import { DecodeError, decodeOrNull } from '../../../lib/pure/bytes.ts'
import { originRange } from '../../../lib/pure/cluster-time.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import type { Entry, LogPosition, SnapshotHeader } from '../../../raft/types.ts'
import type { TreeHost } from '../links/link-api.ts'
import { type BatchHead, readBatchHead, readClock, readEntries, snapshotOf } from './batch.ts'
import { type CoreFacts, coreFactsOf, NO_FACTS } from './core-facts.ts'
import type { EdgeFeedOptions, FeedProblem, SignedBatch, SignedSnapshot } from './feed-api.ts'
import { type SignedHandover, verifiedHandovers } from './handovers.ts'
import type { ClockAnswer } from './messages.ts'
import { leadsTo } from './probes.ts'
import { type Envelope, envelopeOf, type IsSignedBy } from './signatures.ts'
import { Staleness } from './staleness.ts'

/** The parent has sent what no honest parent sends. Nothing of it was applied. */
export class Rejected extends Error {
  override readonly name: string = 'Rejected'
}

/** Altered, or signed by a voter that was removed before this edge got so far. */
export class NotBelieved extends Rejected {
  override readonly name = 'NotBelieved'
}

/** The edge cannot follow, and another parent would not help. */
export class Stuck extends Error {
  override readonly name = 'Stuck'
  readonly kind: Exclude<FeedProblem['kind'], 'no-parent' | 'old'>

  constructor(kind: Stuck['kind'], message: string) {
    super(message)
    this.kind = kind
  }
}

type Options = Pick<
  EdgeFeedOptions,
  'name' | 'firstVoters' | 'sink' | 'directory' | 'clock' | 'clusterClock'
>

export class Intake {
  readonly staleness = new Staleness()
  /** The voter that has signed the last batch. */
  voter: string | null = null
  readonly #options: Options
  readonly #isSignedBy: IsSignedBy
  #facts = NO_FACTS
  #isEnrolled = false

  constructor(options: Options, isSignedBy: IsSignedBy) {
    this.#options = options
    this.#isSignedBy = isSignedBy
  }

  get facts(): CoreFacts {
    return this.#facts
  }

  /** Whom the edge believes. While it applies the time before it joined, the voters of that time may be gone or stolen. */
  get voters(): readonly TreeHost[] {
    return this.#isEnrolled ? this.#facts.voters : this.#options.firstVoters
  }

  /** Reads the voters from the applied state. */
  refresh(): void {
    const { sink, directory, name } = this.#options
    this.#facts = coreFactsOf(sink.applied().configuration, this.#facts)
    this.#isEnrolled ||= this.#facts.voters.length > 0 && directory.edge(name) !== null
  }

  /** Applies a batch, or takes a heartbeat. @throws Rejected | Stuck | DecodeError */
  async take(bytes: Uint8Array, handovers: readonly SignedHandover[]): Promise<SignedBatch> {
    const { sink, clock } = this.#options
    const envelope = this.#verified(envelopeOf('batch', bytes), handovers)
    const head = readBatchHead(envelope)
    const batch = { after: head.after.index, last: head.last.index, bytes }
    const entries = decodeOrNull(() => readEntries(envelope), bytes)
    if (entries === null) throw tooNew()
    const unapplied = unappliedOf(head, entries, sink.applied())
    if (unapplied.length > 0) {
      for (const { kind, payload } of unapplied) if (kind === 'configuration') requireLevel(payload)
      await this.#change(sink.apply(unapplied, batch), `the log entries up to ${batch.last}`)
    }
    const { index, chainHash } = sink.applied()
    const isComparable = index === batch.last && head.stateHash.length > 0
    if (isComparable && Buffer.compare(chainHash, head.stateHash) !== 0) {
      const difference = `its state hash after entry ${index} differs from that of ${envelope.signer}`
      throw new Stuck('diverged', `${difference}; it replaces its data with a snapshot`)
    }
    this.voter = envelope.signer
    if (head.currentAt !== null) {
      this.staleness.onCurrent({ ...head.currentAt, voter: envelope.signer }, clock.now())
    }
    return batch
  }

  /** @throws Rejected | Stuck | DecodeError */
  checkSnapshot(bytes: Uint8Array, handovers: readonly SignedHandover[]): SignedSnapshot {
    this.#verified(envelopeOf('snapshot', bytes), handovers)
    const snapshot = snapshotOf(bytes)
    requireLevel(snapshot.header.configuration)
    return snapshot
  }

  /** @throws Stuck */
  install(header: SnapshotHeader): Promise<void> {
    const what = `the snapshot at entry ${header.position.index}`
    return this.#change(this.#options.sink.install(header), what)
  }

  /** @param askedAt when this edge made the nonce of `answer` @throws Rejected | Stuck | DecodeError */
  takeClock(answer: ClockAnswer, askedAt: number, handovers: readonly SignedHandover[]): void {
    const envelope = envelopeOf('clock', answer.signed)
    // An edge that is behind may not know the voter yet.
    if (!this.#isBelieved(envelope, handovers)) return
    const { nonce, time, clusterMs } = readClock(envelope)
    if (!leadsTo(answer, nonce))
      throw new Rejected('a timestamp that was signed for another request')
    const { clock, clusterClock } = this.#options
    const now = clock.now()
    this.staleness.onClock({ ...time, voter: envelope.signer }, askedAt, now)
    if (clusterMs !== undefined) clusterClock?.keepWithin(originRange(clusterMs, askedAt, now))
  }

  async #change(change: Promise<void>, what: string): Promise<void> {
    try {
      await change
    } catch (error) {
      throw new Stuck('failed', `it could not apply ${what}: ${messageOf(error)}`)
    }
    this.refresh()
  }

  #verified(envelope: Envelope, handovers: readonly SignedHandover[]): Envelope {
    if (!this.#isBelieved(envelope, handovers)) {
      throw new NotBelieved('data without the signature of a voter that this edge knows')
    }
    const { restored } = this.#facts
    if (restored !== null && restored !== envelope.restored) throw otherHistory()
    return envelope
  }

  #isBelieved({ signer, bytes }: Envelope, handovers: readonly SignedHandover[]): boolean {
    const hasSigned = ({ name, key }: { readonly name: string; readonly key: string }) =>
      name === signer && this.#isSignedBy(bytes, key)
    const { voters } = this
    if (voters.some(hasSigned)) return true
    // The first voters have no index, so a handover could lead back to a voter that was removed.
    if (!this.#isEnrolled) return false
    const believed = { index: this.#options.sink.applied().index, voters }
    const chain = verifiedHandovers(believed, handovers, this.#isSignedBy)
    return chain.some(later => later.voters.some(hasSigned))
  }
}

/** The entries of a verified batch that follow `applied`. @throws Rejected | Stuck */
function unappliedOf(head: BatchHead, entries: Entry[], applied: LogPosition): Entry[] {
  const { after, last } = head
  if (after.index > applied.index) {
    throw new Rejected(`entry ${after.index + 1}, although entry ${applied.index + 1} is next`)
  }
  if (entries.length > 0 && last.index <= applied.index) {
    throw new Rejected(`entry ${last.index} again`)
  }
  const known = applied.index - after.index
  // The heartbeat of a voter that lags has no entry at the applied index, but its term cannot be a later one.
  const same = known === 0 ? after : entries[known - 1]
  if (same ? same.term !== applied.term : last.term > applied.term) throw otherHistory()
  return entries.slice(known)
}

function requireLevel(configuration: Uint8Array): void {
  try {
    decodeConfiguration(configuration)
  } catch (error) {
    throw error instanceof DecodeError ? tooNew() : error
  }
}

function tooNew(): Stuck {
  const message = 'the cluster uses features of a newer release: install that release on this edge'
  return new Stuck('too-new', message)
}

function otherHistory(): Stuck {
  return new Stuck(
    'other-history',
    'the log of the cluster does not continue the log of this edge, as after a restore or a takeover: remove the edge, and let it join again with an empty data directory',
  )
}
