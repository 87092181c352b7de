/**
 * Decides whose work is next, by the time that each caller has used. Nobody knows that time beforehand, so it is charged
 * afterwards, and fades. The work is done in rounds, and what one caller uses in a round is its turn.
 *
 * - While rounds are short, work runs in the order of its arrival. Otherwise whoever has used least goes first.
 * - An empty queue does not mean that nobody needs the module: quick clients are on the network most of the time. So a caller
 *   above its share rests after its turn, but only while the others keep sending requests, and never below its share.
 */
import type { Cancel, Clock } from '../../../../../shared/os/clock.ts'
import type { CallerId } from '../../shared/caller-id.ts'

/** Used time fades to 1/e within this time. So a caller who takes all the time has used about this much. */
const FADE_MS = 2_000
const FADE_STEP_MS = 100
/** A round of this length shows that time is short. Smaller differences between callers do not change their order. */
const LONG_ROUND_MS = 40
/** However many callers are active, each may use one part in so many of the time without a rest. */
const SHARES_MAX = 8
/** Less than a request may wait. */
const REST_MS_MAX = 10_000
/**
 * Each request or response of another client holds a resting caller for a part of its last turn, up to `EACH_MS_MAX`. So a
 * trickle costs it little, and short turns nothing. The hold ends at most `MS_MAX` after the last of them.
 */
const HOLD = { PART_OF_TURN: 1 / 60, EACH_MS_MAX: 2.5, MS_MIN: 1, MS_MAX: 150 }
/** Beyond this, the half that has used least is forgotten. */
const CALLERS_MAX = 4_096

interface Account {
  usedMs: number
  /** When it last sent a request or got a response. */
  activeAt: number
}

interface Rest {
  readonly turnMs: number
  /** By then the others have had their shares. */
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
  /** Requests and responses in this round, of clients within their shares. */
  #traffic = 0
  #activeClients = 0
  #roundAt = 0
  #fadedAt = 0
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

  /** A client has sent a request or got a response, so its next request may come soon. Nobody rests for a timer. */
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

  /** Among how many the time is divided: the active clients, and this caller. */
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
