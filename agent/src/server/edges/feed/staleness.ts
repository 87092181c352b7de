/**
 * How old an edge's data can be, proven without trusting a feeder or a wall clock.
 *
 * A batch says at which time of the voter's monotonic clock it was current. To translate that time, the edge sends a nonce up at
 * its own time T, and the voter signs it with its time V (probes.ts). The voter's clock showed V at T or later. So a batch that
 * was current at V + d was current at T + d or later, less an allowance for clocks that run at different speeds.
 *
 * A feeder can delay batches and responses. Both make the edge count its data as older, never as younger.
 */
import type { VoterTime } from './batch.ts'

/** Older data count as old: the host offers itself to no child, and its own parent is in doubt. */
export const FRESH_MS = 3_000
/** By how much two monotonic clocks may differ in speed. NTP changes the speed of each by at most half of this. */
const DRIFT = 0.001
const RENEW_MS = 60_000
/** If the response was slow or the data seem old: a new one may show that they are younger. */
const RENEW_EARLY_MS = 5_000
const SLOW_ANSWER_MS = 1_000
const RETRY_MS = 1_000

interface SignedTime extends VoterTime {
  readonly voter: string
}

interface Tie extends SignedTime {
  /** by this edge's clock */
  readonly askedAt: number
  readonly wasSlow: boolean
}

/** All times without a voter are of this edge's monotonic clock. */
export class Staleness {
  #tie: Tie | null = null
  #claim: SignedTime | null = null
  #provenAt: number | null = null
  #askedAt = Number.NEGATIVE_INFINITY
  /** when this edge sent the last nonce that a voter has answered */
  #answeredAt = Number.NEGATIVE_INFINITY

  /** Null before the first proof. */
  ms(now: number): number | null {
    return this.#provenAt === null ? null : Math.ceil(now - this.#provenAt)
  }

  /** The edge has applied everything that was committed at this time. */
  onCurrent(claim: SignedTime, now: number): void {
    this.#claim = claim
    this.#prove(now)
  }

  /** @param time what the voter has signed together with a nonce that this edge made at `askedAt` */
  onClock(time: SignedTime, askedAt: number, now: number): void {
    const old = this.#tie
    const tie = { ...time, askedAt, wasSlow: now - askedAt > SLOW_ANSWER_MS }
    // A slow response gives a poor clock offset. The data would seem old, and the search for a new parent would add load.
    const isOldBetter =
      tie.wasSlow &&
      old?.voter === tie.voter &&
      old.run === tie.run &&
      timeOf(old, tie.ms) > askedAt
    if (!isOldBetter || timeOf(old, tie.ms) > now) this.#tie = tie
    this.#answeredAt = askedAt
    this.#prove(now)
  }

  onAsked(now: number): void {
    this.#askedAt = now
  }

  /** Whether the edge should send a nonce up. */
  isProbeDue(now: number): boolean {
    const tie = this.#matchingTie()
    if (tie === null || this.#answeredAt < this.#askedAt) return now - this.#askedAt >= RETRY_MS
    const isDoubtful = tie.wasSlow || (this.ms(now) ?? FRESH_MS) >= FRESH_MS / 2
    return now - this.#askedAt >= (isDoubtful ? RENEW_EARLY_MS : RENEW_MS)
  }

  #prove(now: number): void {
    const tie = this.#matchingTie()
    if (tie === null || this.#claim === null) return
    const at = timeOf(tie, this.#claim.ms)
    // A time in the future: this host was suspended, and its clock stood still.
    if (at > now) this.#tie = null
    else this.#provenAt = Math.max(at, this.#provenAt ?? at)
  }

  #matchingTie(): Tie | null {
    const tie = this.#tie
    const claim = this.#claim
    return tie?.voter === claim?.voter && tie?.run === claim?.run ? tie : null
  }
}

/** The earliest time of this edge at which the voter's clock can have shown `ms`. */
function timeOf(tie: Tie, ms: number): number {
  const elapsed = ms - tie.ms
  return tie.askedAt + elapsed - Math.abs(elapsed) * DRIFT
}
