/**
 * The cluster's time: a Unix time that the clocks of a majority of the voters do not contradict. Whatever is stored, expires
 * or is deleted goes by it.
 *
 *     voters' clocks ─► each member (store/node/voter-clocks.ts) ─┬─► its child processes, with each message
 *                                                                 └─► edges, signed (server/edges/feed/intake.ts)
 *
 * Between two measurements it advances with the monotonic clock, so a jump of the host's clock never shows. Before the first
 * one it is the host's clock. It falls if the clocks of a majority are set back.
 */

/** Clocks that are further apart count as different. */
export const CLOCK_TOLERANCE_MS = 2_000
/** The host's clock is used as it is while it is this close. */
const PRECISION_MS = 50
/** The start of 2025. It stands in for the stored time of a new cluster, so that a clock in 1970 is not preferred. */
const RECENT_MS = 1_735_689_600_000

/** Bounds for a clock's origin: the Unix time that it showed when this process's monotonic clock was 0. */
export interface OriginRange {
  readonly min: number
  readonly max: number
}

interface HostClocks {
  now(): number
  wallMs(): number
}

/** Another host has read `timeMs` at some moment between this host's question and the response. */
export function originRange(timeMs: number, askedAt: number, answeredAt: number): OriginRange {
  return { min: timeMs - answeredAt, max: timeMs + 1 - askedAt }
}

export class ClusterClock {
  readonly #host: HostClocks
  readonly #processStartMs: number
  #origin: number | null = null

  /** @param processStartMs when `host.now()` was 0, by a clock that all processes of the host share */
  constructor(host: HostClocks, processStartMs: number) {
    this.#processStartMs = processStartMs
    this.#host = host
  }

  get isMeasured(): boolean {
    return this.#origin !== null
  }

  /** Unix time in whole milliseconds. */
  ms(): number {
    return Math.round(this.#corrected(this.#host.wallMs()))
  }

  /** How far the host's clock is ahead; negative if it is behind. */
  hostOffsetMs(): number {
    const wallMs = this.#host.wallMs()
    return Math.round(wallMs - this.#corrected(wallMs))
  }

  /**
   * Moves the time into `range`, by as little as possible. So a range that is wide, because a response was slow or two voters
   * disagree, changes nothing.
   * @param storedMs the newest time in the data. The first measurement takes the end of the range that is closer to it
   */
  keepWithin({ min, max }: OriginRange, storedMs = 0): void {
    const now = this.#host.now()
    const closerEnd = Math.max(storedMs, RECENT_MS) - now < (min + max) / 2 ? min : max
    const kept = Math.min(max, Math.max(min, this.#origin ?? closerEnd))
    const own = this.#host.wallMs() - now
    const isOwnRight = min <= own && own <= max && Math.abs(own - kept) <= CLOCK_TOLERANCE_MS
    this.#origin = isOwnRight ? own : kept
  }

  /** For `adopt` in another process of this host. It stays right however late it arrives. */
  share(): number | null {
    return this.#origin === null ? null : this.#origin - this.#processStartMs
  }

  adopt(shared: number | null): void {
    this.#origin = shared === null ? null : shared + this.#processStartMs
  }

  #corrected(wallMs: number): number {
    if (this.#origin === null) return wallMs
    const timeMs = this.#origin + this.#host.now()
    return Math.abs(wallMs - timeMs) <= PRECISION_MS ? wallMs : timeMs
  }
}
