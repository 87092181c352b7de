/**
 * Finds peers whose committed entries conflict with this node's (B20).
 *
 * The core compares terms only. But a voter that has lost its disk can vote twice in one term, and then two leaders write
 * different entries with equal indexes and terms. So each connection begins with samples of the sender's log. Two histories
 * part where a leader begins, so the samples are the first entries of each term.
 */

import { ByteReader, ByteWriter, decodeOrNull } from '../../lib/pure/bytes.ts'
import { crc32c } from '../../lib/pure/crc32c.ts'
import { isVoter } from '../../raft/configuration.ts'
import { ConflictingLeader, fitInOneLog } from '../../raft/conflict.ts'
import type { Message } from '../../raft/messages.ts'
import {
  asLogIndex,
  type LogIndex,
  type LogPosition,
  type NodeId,
  type Term,
} from '../../raft/types.ts'
import { NOTICE } from '../api/notices.ts'
import { LogCompacted, termAt } from '../log/log-store.ts'
import type { KnownPeer } from '../peers/transport.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'

/** A term begins with a no-op and a check, which are the same for every leader. */
const SAMPLES_PER_TERM = 6
/** The samples of so many terms fit into one notice. */
const TERMS_MAX = 32
const READ_BYTES_MAX = 256 * 1024
/** A leader without a quorum steps down within two election timeouts. One that sends heartbeats for so many has a quorum. */
const LEADING_TIMEOUTS = 4

/** A committed entry. */
interface Sample extends LogPosition {
  /** of the payload; 0 if only the position is known */
  readonly checksum: number
}

/** What is known of a peer with another history. */
interface Conflict {
  /** The logs differ at this index or before it. */
  readonly index: LogIndex
  /** how many the peer has sent since its samples */
  heartbeats: number
}

type Options = Pick<
  NodeOptions<never, unknown>,
  'log' | 'transport' | 'logger' | 'electionTimeoutMs' | 'heartbeatIntervalMs'
>

export class HistoryCheck {
  readonly #options: Options
  readonly #core: CoreHandle
  /** They outlast a compaction of the log, but not a restart. */
  #samples: readonly Sample[] = []
  /** the last committed entry when the samples were taken */
  #sampledUpTo: LogPosition | null = null
  #sampling: Promise<void> | null = null
  readonly #incarnations = new Map<NodeId, string>()
  readonly #conflicts = new Map<NodeId, Conflict>()

  constructor(options: Options, core: CoreHandle) {
    this.#options = options
    this.#core = core
  }

  /** Call it before the transport starts. */
  start(): Promise<void> {
    return this.#sample(this.#core.state().commit)
  }

  /** Call it regularly. */
  tick(): void {
    const { applied, install } = this.#core.state()
    if (this.#sampling !== null || install !== null) return
    if (applied <= (this.#sampledUpTo?.index ?? 0)) return
    this.#sampling = this.#sample(applied).then(() => {
      this.#sampling = null
    }, this.#core.fail)
  }

  async drained(): Promise<void> {
    await this.#sampling
  }

  /** Sends the samples, before any message on that connection. */
  onPeerConnected({ id, incarnation }: Pick<KnownPeer, 'id' | 'incarnation'>): void {
    // The node that replaces a peer may run a release that sends no samples.
    if (this.#incarnations.get(id) !== incarnation) this.#conflicts.delete(id)
    this.#incarnations.set(id, incarnation)
    this.#options.transport.notify(id, encodeSamples(this.#ownSamples()))
  }

  /** Ignores notices of other kinds. */
  onNotice(peer: NodeId, notice: Uint8Array): void {
    if (notice[0] !== NOTICE.logSamples) return
    const own = this.#ownSamples()
    const theirs = decodeOrNull(decodeSamples, notice) ?? []
    const index = theirs.find(sample => own.some(each => contradicts(sample, each)))?.index
    if (index === undefined) {
      this.#conflicts.delete(peer)
      return
    }
    if (!this.conflictsWith(peer)) {
      const line = `${peer} has other committed entries than this node, so its messages are ignored`
      this.#options.logger.error({ index }, line)
    }
    this.#conflicts.set(peer, { index, heartbeats: 0 })
  }

  conflictsWith(peer: NodeId): boolean {
    return this.#conflicts.has(peer)
  }

  get conflictingPeers(): readonly NodeId[] {
    const { members } = this.#core.state().configuration
    return members.map(({ id }) => id).filter(id => this.conflictsWith(id))
  }

  /**
   * Whether the core may get the message. Nodes with different histories give each other neither votes nor entries.
   * @throws ConflictingLeader if the other history has a leader with a quorum, and is therefore being served
   */
  admit(message: Message): boolean {
    const conflict = this.#conflicts.get(message.from)
    if (conflict === undefined) return true
    const { configuration, term } = this.#core.state()
    // A leader that a takeover has removed must not stop the survivor.
    const isRemoved = message.term < term && !isVoter(configuration, message.from)
    if (message.kind !== 'heartbeat' || isRemoved) return false
    // Nor must a leader that wakes from a pause stop the majority.
    const { electionTimeoutMs, heartbeatIntervalMs } = this.#options
    conflict.heartbeats++
    if (conflict.heartbeats * heartbeatIntervalMs > LEADING_TIMEOUTS * electionTimeoutMs)
      throw new ConflictingLeader(message, conflict.index)
    return false
  }

  #ownSamples(): readonly Sample[] {
    const last = this.#sampledUpTo
    return last === null ? this.#samples : [...this.#samples, { ...last, checksum: 0 }]
  }

  /** @param committed is durable in the log */
  async #sample(committed: LogIndex): Promise<void> {
    const log = this.#options.log.state()
    const starts = log.termStarts.slice(-TERMS_MAX)
    const done = Math.max(this.#sampledUpTo?.index ?? 0, log.base.index)
    for (const [at, { first, term }] of starts.entries()) {
      // The beginning of this term was compacted.
      if (term === log.base.term) continue
      const next = starts[at + 1]?.first ?? Number.POSITIVE_INFINITY
      const upTo = Math.min(first + SAMPLES_PER_TERM - 1, next - 1, committed)
      const from = Math.max(first, done + 1)
      if (from <= upTo) await this.#read(asLogIndex(from), asLogIndex(upTo))
    }
    const term = termAt(log, committed)
    if (term !== null) this.#sampledUpTo = { index: committed, term }
  }

  async #read(from: LogIndex, upTo: LogIndex): Promise<void> {
    try {
      const entries = await this.#options.log.read(from, upTo, READ_BYTES_MAX)
      // An empty payload has the checksum 0.
      const samples = entries.map(({ index, term, payload }) => ({
        index,
        term,
        checksum: crc32c(payload) || 1,
      }))
      this.#samples = [...this.#samples, ...samples].slice(-TERMS_MAX * SAMPLES_PER_TERM)
    } catch (error) {
      if (!(error instanceof LogCompacted)) throw error
    }
  }
}

function contradicts(a: Sample, b: Sample): boolean {
  if (!fitInOneLog(a, b)) return true
  return a.index === b.index && a.checksum !== 0 && b.checksum !== 0 && a.checksum !== b.checksum
}

function encodeSamples(samples: readonly Sample[]): Uint8Array {
  const writer = new ByteWriter().u8(NOTICE.logSamples)
  for (const { index, term, checksum } of samples) writer.f64(index).f64(term).u32(checksum)
  return writer.view()
}

/** @throws DecodeError */
function decodeSamples(notice: Uint8Array): Sample[] {
  const reader = new ByteReader(notice, 1)
  const samples: Sample[] = []
  while (reader.remaining > 0) {
    const index = reader.f64() as LogIndex
    const term = reader.f64() as Term
    samples.push({ index, term, checksum: reader.u32() })
  }
  return samples
}
