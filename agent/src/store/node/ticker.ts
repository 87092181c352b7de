import type { Cancel, Clock } from '../../lib/os/clock.ts'
import type { Input } from '../../raft/inputs-and-effects.ts'
import type { Message } from '../../raft/messages.ts'
import type { State } from '../../raft/state.ts'

export interface TickerOptions {
  readonly clock: Clock
  readonly tickMs: number
  readonly heartbeatIntervalMs: number
  readonly electionTimeoutMs: number
  /** Called when the timer fires. */
  readonly onTimer: () => void
}

/** What the members of an idle cluster send to each other. */
const IDLE_MESSAGES: ReadonlySet<Message['kind']> = new Set([
  'heartbeat',
  'heartbeat-reply',
  'read-index',
  'read-index-reply',
])
/** A node rests after so many ticks without work. */
const CALM_TICKS = 10

/**
 * The timer of a node. It fires with each tick of the Raft core, unless the node rests: it has a leader and no work, so that
 * most ticks would only count. A resting leader wakes for each heartbeat, a resting follower twice in an election timeout.
 * Whenever a resting node wakes, the core first gets the ticks that have passed. Timeouts therefore end when they would
 * without the rest.
 */
export class Ticker {
  readonly #options: TickerOptions
  #cancel: Cancel = () => {}
  /** the timer's interval during a rest; null: the node does not rest */
  #restMs: number | null = null
  /** up to when the core has got its ticks, during a rest */
  #countedUntil = 0
  #calmTicks = 0

  constructor(options: TickerOptions) {
    this.#options = options
  }

  get isResting(): boolean {
    return this.#restMs !== null
  }

  start(): void {
    this.#setTimer(null)
  }

  stop(): void {
    this.#cancel()
  }

  /**
   * The ticks that the core lacks because of the rest. Those that a blocked process has missed beyond it do not count.
   * @param next the input that follows them
   */
  takeOwed({ term, reads }: Readonly<State>, next?: Input): number {
    if (this.#restMs === null) return 0
    const { clock, tickMs } = this.#options
    const passed = Math.floor((clock.now() - this.#countedUntil) / tickMs)
    this.#countedUntil += passed * tickMs
    // A heartbeat would reset all that they count.
    if (isHeartbeat(next) && next.message.term === term && reads.round === null) return 0
    return Math.min(passed, Math.ceil(this.#restMs / tickMs))
  }

  /**
   * Begins or ends the rest. Call it after the core has got its inputs.
   * @param hasWork whether anything but the messages of an idle cluster has happened, or is waited for
   * @param isTick whether the timer has fired
   */
  adjust(state: Readonly<State>, hasWork: boolean, isTick: boolean): void {
    const restMs = hasWork ? null : this.#restFor(state)
    if (restMs === null) this.#calmTicks = 0
    else if (isTick) this.#calmTicks++
    const wanted = this.#calmTicks >= CALM_TICKS ? restMs : null
    if (wanted !== this.#restMs) this.#setTimer(wanted)
  }

  /** Null if an election timeout could end during the rest. */
  #restFor({ role, leader, electionElapsed }: Readonly<State>): number | null {
    const { tickMs, heartbeatIntervalMs, electionTimeoutMs } = this.#options
    if (role.kind === 'leader') return heartbeatIntervalMs
    const restMs = electionTimeoutMs / 2
    return leader !== null && (electionElapsed + 2) * tickMs < restMs ? restMs : null
  }

  #setTimer(restMs: number | null): void {
    const { clock, tickMs, onTimer } = this.#options
    this.#cancel()
    this.#restMs = restMs
    this.#countedUntil = clock.now()
    this.#cancel = clock.every(restMs ?? tickMs, onTimer)
  }
}

export function isHeartbeat(input?: Input): input is Extract<Input, { kind: 'receive' }> {
  return input?.kind === 'receive' && input.message.kind === 'heartbeat'
}

export function isIdleMessage({ kind }: Message): boolean {
  return IDLE_MESSAGES.has(kind)
}
