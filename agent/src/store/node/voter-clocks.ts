import { ByteReader, ByteWriter, decodeOrNull } from '../../lib/pure/bytes.ts'
import {
  CLOCK_TOLERANCE_MS,
  ClusterClock,
  type OriginRange,
  originRange,
} from '../../lib/pure/cluster-time.ts'
import { majority } from '../../raft/configuration.ts'
import type { NodeId } from '../../raft/types.ts'
import type { ClockStatus } from '../api/node-api.ts'
import { NOTICE } from '../api/notices.ts'
import type { NodeOptions } from './node-options.ts'

const ASK_MS = 2_000
const VALID_MS = 5_000

interface Reading extends OriginRange {
  readonly id: NodeId
  /** monotonic ms */
  readonly at: number
}

/**
 * Reads the clocks of the voters, and keeps the cluster's time (lib/pure/cluster-time.ts) between the latest time that a
 * majority has reached and the earliest that a majority has not passed. With all of three voters, both are the middle clock.
 *
 *     question: kind u8 │ the asker's monotonic time f64          response: the same │ Unix time f64
 *
 * What must never happen: a node boots with a wrong clock, wins an election, and stamps an entry before it has read the other
 * clocks. So it asks as soon as a peer connects. Connections keep their order, and an election takes two round trips, so the
 * clocks of a majority arrive before its votes.
 */
export class VoterClocks {
  readonly time: ClusterClock
  readonly #options: NodeOptions<never, unknown>
  readonly #voters: () => readonly NodeId[]
  readonly #readings = new Map<NodeId, Reading>()
  /** this node's own clock when it last asked all voters */
  #asked: Reading | null = null

  constructor(options: NodeOptions<never, unknown>, voters: () => readonly NodeId[]) {
    this.#options = options
    this.#voters = voters
    this.time = options.clusterClock ?? new ClusterClock(options.clock, 0)
  }

  /** Call it regularly. After a jump of this node's clock it asks at once, since the others may have been set too. */
  tick(): void {
    const own = this.#ownReading()
    const asked = this.#asked
    if (asked !== null && own.at - asked.at < ASK_MS && !differ(own, asked)) return
    this.#asked = own
    for (const id of this.#voters()) if (id !== own.id) this.ask(id)
    this.#adjust()
  }

  ask(peer: NodeId): void {
    const { transport, clock } = this.#options
    const question = new ByteWriter().u8(NOTICE.clockQuestion).f64(Math.floor(clock.now()))
    transport.notify(peer, question.view())
  }

  /** Ignores notices of other kinds, and unreadable ones. */
  onNotice(from: NodeId, notice: Uint8Array): void {
    if (notice[0] !== NOTICE.clockQuestion && notice[0] !== NOTICE.clockAnswer) return
    decodeOrNull(fields => {
      const reader = new ByteReader(fields)
      if (notice[0] === NOTICE.clockQuestion) this.#respond(from, reader.f64())
      else this.#record(from, reader.f64(), reader.f64())
    }, notice.subarray(1))
  }

  status(): ClockStatus {
    const own = this.#ownReading()
    const readings = this.#currentReadings()
    const differing = readings.filter(reading => differ(reading, own))
    const needed = majority(this.#voters().length)
    const isDecided = readings.some(
      one => readings.filter(other => !differ(one, other)).length >= needed,
    )
    return {
      offsetMs: this.time.hostOffsetMs(),
      storedAheadMs: Math.max(0, (this.#options.machine.storedTimeMs ?? 0) - this.time.ms()),
      disputedBy: isDecided ? [] : differing.map(({ id }) => id),
    }
  }

  #respond(to: NodeId, askedAt: number): void {
    const { transport, clock } = this.#options
    const answer = new ByteWriter().u8(NOTICE.clockAnswer).f64(askedAt).f64(clock.wallMs())
    transport.notify(to, answer.view())
  }

  #record(id: NodeId, askedAt: number, timeMs: number): void {
    const at = this.#options.clock.now()
    // An earlier process of this node has asked.
    if (askedAt > at) return
    this.#readings.set(id, { id, at, ...originRange(timeMs, askedAt, at) })
    this.#adjust()
  }

  #adjust(): void {
    const readings = this.#currentReadings()
    const rank = majority(this.#voters().length) - 1
    const min = readings.map(reading => reading.min).sort((a, b) => b - a)[rank]
    const max = readings.map(reading => reading.max).sort((a, b) => a - b)[rank]
    if (min === undefined || max === undefined) return
    this.time.keepWithin({ min, max }, this.#options.machine.storedTimeMs)
  }

  #currentReadings(): Reading[] {
    const own = this.#ownReading()
    for (const { id, at } of this.#readings.values())
      if (own.at - at > VALID_MS) this.#readings.delete(id)
    return this.#voters().flatMap(id => (id === own.id ? own : (this.#readings.get(id) ?? [])))
  }

  #ownReading(): Reading {
    const { identity, clock } = this.#options
    const at = clock.now()
    return { id: identity.nodeId, at, ...originRange(clock.wallMs(), at, clock.now()) }
  }
}

function differ(a: OriginRange, b: OriginRange): boolean {
  return Math.max(a.min - b.max, b.min - a.max) > CLOCK_TOLERANCE_MS
}
