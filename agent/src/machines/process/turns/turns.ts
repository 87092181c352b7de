/**
 * Divides the time of a state machine's single thread among its callers (decision 0014). The cost of a command or query is not known
 * beforehand, so its time is charged to the caller afterwards. Charged time decays exponentially. Work is done in *rounds*, and the
 * time that one caller uses in a round is its *turn*. A caller's *share* is an equal part of the time, among the active clients.
 *
 * - While rounds are short, work runs in the order of its arrival. After a long round, the caller who has used least goes first.
 * - Order alone is not enough. A client with quick requests is on the network most of the time, so each of its requests would find
 *   a slow caller's work running. Therefore a caller above its share *rests* after its turn: its work waits although the thread may
 *   be idle. A rest holds only while other clients keep sending requests, and ends once they have had their shares.
 */
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import type { CallerId } from '../../shared/caller-id.ts'

/**
 * Charged time decays to 1/e within this time. So the account of a caller who uses the thread all the time settles at about
 * this value.
 */
const FADE_MS = 2_000
const FADE_STEP_MS = 100
/** A round of this length shows that time is short. Smaller differences between callers do not change their order. */
const LONG_ROUND_MS = 40
/** However many callers are active, a share is at least 1 / `SHARES_MAX` of the time. */
const SHARES_MAX = 8
/** This is shorter than the time for which a request may wait, so that a rest alone does not cause a 503. */
const REST_MS_MAX = 10_000
/**
 * How long the traffic of other clients keeps a caller resting. Each of their requests and responses adds `PART_OF_TURN` of the
 * caller's last turn, up to `EACH_MS_MAX`. So a few requests delay the caller little. A hold below `MS_MIN` is ignored, and a hold
 * ends at most `MS_MAX` after the last traffic.
 */
const HOLD = { PART_OF_TURN: 1 / 60, EACH_MS_MAX: 2.5, MS_MIN: 1, MS_MAX: 150 }
/** Beyond this number of callers, the half that has used least time is forgotten. */
const CALLERS_MAX = 4_096

interface Account {
  usedMs: number
  /** When the caller last sent a request or got a response. */
  activeAt: number
}

interface Rest {
  readonly turnMs: number
  /** The rest ends at this time, when the other callers have had their shares. */
  readonly endsAt: number
  heldUntil: number
}

export class Turns {
  readonly #clock: Pick<Clock, 'now' | 'after'>
  readonly #onDue: () => void
  #accounts = new Map<CallerId, Account>()
  /** The turns of this round. */
  readonly #turnsMs = new Map<CallerId, number>()
  readonly #rests = new Map<CallerId, Rest>()
  /** Counts the requests and responses of this round, but only those of clients within their shares. */
  #traffic = 0
  #activeClients = 0
  #roundAt = 0
  #fadedAt = 0
  /** Until this moment, time counts as short, and `sort` orders work by the time that its callers have used. */
  #shortUntil = 0
  #cancelTimer: Cancel | null = null

  /** @param onDue must lead to another round: a rest may be over */
  constructor(clock: Pick<Clock, 'now' | 'after'>, onDue: () => void) {
    this.#clock = clock
    this.#onDue = onDue
  }

  get callers(): number {
    return this.#accounts.size
  }

  /**
   * A client has sent a request or got a response, so its next request may come soon. Timers are no traffic, so no caller rests
   * for them.
   */
  noteTraffic(caller: CallerId): void {
    const account = this.#accountOf(caller)
    account.activeAt = this.#clock.now()
    if (!this.#rests.has(caller) && account.usedMs <= FADE_MS / this.#sharesFor(account))
      this.#traffic++
  }

  charge(caller: CallerId, ms: number): void {
    this.#accountOf(caller).usedMs += ms
    this.#turnsMs.set(caller, (this.#turnsMs.get(caller) ?? 0) + ms)
  }

  /** Decides who rests in this round. */
  beginRound(): void {
    const now = this.#clock.now()
    if (now >= this.#fadedAt + FADE_STEP_MS) this.#fade(now)
    let roundMs = 0
    for (const [caller, turnMs] of this.#turnsMs) {
      roundMs += turnMs
      if (!this.isResting(caller)) this.#endTurn(caller, turnMs, now)
    }
    if (roundMs >= LONG_ROUND_MS) this.#shortUntil = now + FADE_MS
    this.#turnsMs.clear()
    this.#roundAt = now
    this.#hold(now)
  }

  isResting(caller: CallerId): boolean {
    return (this.#rests.get(caller)?.heldUntil ?? 0) >= this.#roundAt + HOLD.MS_MIN
  }

  /** Sorts in place. The work of one caller keeps its order. */
  sort<Work extends { readonly callerId: CallerId }>(waiting: Work[]): Work[] {
    if (this.#roundAt >= this.#shortUntil) return waiting
    const rankOf = ({ callerId }: Work): number =>
      Math.floor((this.#accounts.get(callerId)?.usedMs ?? 0) / LONG_ROUND_MS)
    return waiting.sort((a, b) => rankOf(a) - rankOf(b))
  }

  #endTurn(caller: CallerId, turnMs: number, now: number): void {
    const account = this.#accountOf(caller)
    const shares = this.#sharesFor(account)
    const excessMs = account.usedMs - FADE_MS / shares
    // Just above the share, only a part of the turn counts: the cause may be a single report, or a pause of the host.
    const restMs = Math.min(REST_MS_MAX, Math.min(turnMs, 2 * excessMs) * (shares - 1))
    if (restMs > 0) this.#rests.set(caller, { turnMs, endsAt: now + restMs, heldUntil: now })
  }

  #hold(now: number): void {
    let dueAt = Number.POSITIVE_INFINITY
    for (const [caller, rest] of this.#rests) {
      const addedMs = this.#traffic * Math.min(HOLD.EACH_MS_MAX, rest.turnMs * HOLD.PART_OF_TURN)
      const heldUntil = Math.max(rest.heldUntil, now) + addedMs
      rest.heldUntil = Math.min(heldUntil, now + HOLD.MS_MAX, rest.endsAt)
      if (this.isResting(caller)) dueAt = Math.min(dueAt, rest.heldUntil)
      if (now >= rest.endsAt) this.#rests.delete(caller)
    }
    this.#traffic = 0
    this.#cancelTimer?.()
    this.#cancelTimer = Number.isFinite(dueAt) ? this.#clock.after(dueAt - now, this.#onDue) : null
  }

  /** The number of shares into which the time is divided: one for this caller, and one for each other active client. */
  #sharesFor(account: Account): number {
    const others = Math.max(0, this.#activeClients - Number(this.#isActive(account)))
    return Math.min(SHARES_MAX, others + 1)
  }

  #isActive({ activeAt }: Account): boolean {
    return activeAt > this.#fadedAt - FADE_MS
  }

  #fade(now: number): void {
    const kept = Math.exp((this.#fadedAt - now) / FADE_MS)
    this.#fadedAt = now
    this.#activeClients = 0
    for (const [caller, account] of this.#accounts) {
      account.usedMs *= kept
      if (this.#isActive(account)) this.#activeClients++
      else if (account.usedMs < 1) this.#accounts.delete(caller)
    }
  }

  #accountOf(caller: CallerId): Account {
    const known = this.#accounts.get(caller)
    if (known !== undefined) return known
    if (this.#accounts.size >= CALLERS_MAX) {
      const byUse = [...this.#accounts].sort(([, a], [, b]) => b.usedMs - a.usedMs)
      this.#accounts = new Map(byUse.slice(0, CALLERS_MAX / 2))
    }
    const account = { usedMs: 0, activeAt: Number.NEGATIVE_INFINITY }
    this.#accounts.set(caller, account)
    return account
  }
}
