/**
 * Runs the timers of timers.ts. Each step is a command like any other, so it counts only once it is stored:
 *
 *     claim ─┬─► a command: run it and delete its timer, in one transaction
 *            ├─► an action: await it, and then delete its timer
 *            └─► if either fails: note the time of the next attempt
 *
 * So a node that has lost the leadership starts nothing, and a timer that ends the process has its backoff too.
 * Commands are claimed and proposed in the order in which they are due, and the channel must keep that order.
 */
import { checkNumber, jsonLoss } from '../../../lib/pure/json-loss.ts'
import type { TimerSummary } from '../../../types/machines.ts'
import { encodeCall } from '../operations.ts'
import { hasDefault } from '../parameters.ts'
import { type Channel, InnerCalls, parseJson } from './inner-calls.ts'
import type { DatabaseMachine, TimerCalls } from './machine.ts'
import { AuthorsRejection } from './reject.ts'
import type { Running, Timer } from './timers.ts'

/** A schema may be asynchronous. Later commands wait so long for it, and then overtake its command. */
const SCHEMA_WAIT_MS = 5_000

export class Scheduler {
  /** Begins an attempt. A state machine's process may delay it, and notes whose code runs. */
  begin = (_timer: Timer, attempt: () => Promise<void>): Promise<void> => attempt()
  readonly #machine: DatabaseMachine
  readonly #channelOf: (timer: Timer | null) => Channel
  readonly #channel: Channel
  readonly #onError: (part: string, error: unknown) => void
  readonly #calls: InnerCalls
  readonly #running = new Set<Timer>()
  readonly #actions = new Set<AbortController>()
  /** Settles when all commands that have begun are proposed, or have stepped aside. */
  #proposed: Promise<void> = Promise.resolve()

  /** @param channelOf for one timer, or for the scheduler itself. A channel throws a `Rejection` as it is */
  constructor(
    machine: DatabaseMachine,
    channelOf: (timer: Timer | null) => Channel,
    onError: (part: string, error: unknown) => void,
  ) {
    this.#machine = machine
    this.#channelOf = channelOf
    this.#channel = channelOf(null)
    this.#onError = onError
    this.#calls = new InnerCalls(machine.operations)
  }

  /** Returns the time at which `startDue` has something to start, or Infinity if it has nothing. Ask again when a timer has ended. */
  async nextDue(): Promise<number> {
    return (
      parseJson<number | null>(await this.#channel.query(encode('.next', this.#busy()))) ??
      Number.POSITIVE_INFINITY
    )
  }

  /** Timers are running, so others may be waiting for room in their lane. */
  get isBusy(): boolean {
    return this.#running.size > 0
  }

  async summary(nowMs: number): Promise<TimerSummary> {
    const running = this.#busy()
    return parseJson(await this.#channel.query(encode('.summary', { running, nowMs })))
  }

  /** Make one call at a time. @returns the end of each timer that it has started */
  async startDue(): Promise<Promise<void>[]> {
    const claimed = parseJson<Timer[]>(await this.#channel.propose(encode('.claim', this.#busy())))
    return claimed.map(timer => this.#run(timer))
  }

  /** Notes a failed attempt. If that is not stored, the time that the claim has set holds. */
  async fail({ id, attempts }: Pick<Timer, 'id' | 'attempts'>): Promise<void> {
    await this.#channel.propose(encode('.fail', { id, attempts })).catch(() => {})
  }

  abortActions(): void {
    for (const action of this.#actions)
      action.abort(new Error('another node or version runs the timers now'))
  }

  #busy(): Running {
    return Array.from(this.#running, ({ id, lane }) => ({ id, lane }))
  }

  async #run(timer: Timer): Promise<void> {
    const { name } = timer
    const kind = this.#machine.kindOf(name)
    this.#running.add(timer)
    try {
      if (kind === null) throw new Error(`this version has no command or action ${name}`)
      await this.begin(timer, () =>
        kind === 'action' ? this.#runAction(timer) : this.#runCommand(timer),
      )
    } catch (error) {
      this.#onError(`${kind === 'action' ? kind : 'timer'} ${name}`, error)
      await this.fail(timer)
    } finally {
      this.#running.delete(timer)
    }
  }

  async #runCommand(timer: Timer): Promise<void> {
    const { id, name, args } = timer
    const channel = this.#channelOf(timer)
    const isLenient = predatesChecks(timer)
    const earlier = this.#proposed
    let admitNext = (): void => {}
    const own = new Promise<void>(resolve => {
      admitNext = resolve
    })
    this.#proposed = earlier.then(() => own)
    const limit = setTimeout(admitNext, SCHEMA_WAIT_MS)
    const propose = async (call: Uint8Array): Promise<Uint8Array> => {
      await earlier
      admitNext()
      return channel.propose(encode('.run', { id, call, isLenient })).catch(error => {
        if (!(error instanceof AuthorsRejection)) throw error
        return this.#channel.propose(encode('.remove', id))
      })
    }
    try {
      await this.#calls.call(
        { ...channel, propose },
        name,
        args === null ? undefined : JSON.parse(args),
        isLenient,
      )
    } finally {
      clearTimeout(limit)
      admitNext()
    }
  }

  async #runAction(timer: Timer): Promise<void> {
    const { id, name, args, attempts: attempt } = timer
    const { actions, actionTimeoutMs, env } = this.#machine
    const channel = this.#channelOf(timer)
    const isLenient = predatesChecks(timer)
    const controller = new AbortController()
    const { signal } = controller
    const aborted = new Promise((_, reject) =>
      signal.addEventListener('abort', () => reject(signal.reason)),
    )
    const propose = (call: Uint8Array): Promise<Uint8Array> =>
      channel.propose(encode('.call', { id, call, isLenient }))
    const functions = this.#calls.functions(target => async (given: unknown) => {
      signal.throwIfAborted()
      return this.#calls.call({ ...channel, propose }, target, given, isLenient)
    })
    const tooLong = `it was ended at the time limit of ${actionTimeoutMs / 1000} s, which actionTimeoutMs sets`
    const limit = setTimeout(() => controller.abort(new Error(tooLong)), actionTimeoutMs)
    this.#actions.add(controller)
    try {
      const context = { ...functions, id, attempt, signal, env }
      const action = actions[name]
      const takesDefault = args === null && action !== undefined && hasDefault(action, 0)
      const given = takesDefault ? undefined : JSON.parse(args ?? '{}')
      await Promise.race([action?.call(actions, given as never, context), aborted])
    } finally {
      clearTimeout(limit)
      this.#actions.delete(controller)
    }
    await this.#channel.propose(encode('.remove', id))
  }
}

/** Releases before 2.0.0 have stored timers with whole numbers beyond 2^53. Such a timer keeps its result, so its numbers are not refused. */
function predatesChecks({ args }: Timer): boolean {
  return args !== null && jsonLoss(args, checkNumber) !== null
}

function encode<Name extends keyof TimerCalls>(name: Name, args: TimerCalls[Name]): Uint8Array {
  return encodeCall(name, args)
}
