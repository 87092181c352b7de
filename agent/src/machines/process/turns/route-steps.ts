/**
 * Gives turns to the code around commands and queries: `authenticate`, schemas and routes. A step lasts from the start of a
 * request, or from the result of one of its calls, until that code waits for something else. Steps need no state, so they go on
 * while the runner stores a batch, and have turns of their own.
 */
import { AsyncResource } from 'node:async_hooks'
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { SystemClock } from '../../../lib/os/clock.ts'
import type { CallerId } from '../../shared/caller-id.ts'
import type { Handler } from '../../shared/handler-note.ts'
import { realNow } from '../real-clocks.ts'
import { noteRunning } from '../running-handler.ts'
import { Turns } from './turns.ts'

/** After this time, the process reads new requests and the runner goes on. */
const ROUND_MS = 50

interface Step {
  readonly callerId: CallerId
  readonly handler: Handler | null
  /** Whether the step may run although its caller rests. */
  isUrgent(): boolean
  begin(): void
}

export class RouteSteps {
  readonly #turns = new Turns(new SystemClock(), () => this.#wake())
  /** A round must not inherit the asynchronous context of the user's code that wakes it. */
  readonly #scope = new AsyncResource('RouteSteps')
  #waiting: Step[] = []
  #isAwake = false
  isInStep = false
  /** Resolves when the steps of this round have run. */
  round: Promise<void> = Promise.resolve()

  /** The code that awaits this is the step. */
  turn(
    callerId: CallerId,
    isUrgent: Step['isUrgent'],
    handler: Handler | null = null,
  ): Promise<void> {
    this.#turns.noteTraffic(callerId)
    this.#wake()
    return new Promise(begin => this.#waiting.push({ callerId, isUrgent, handler, begin }))
  }

  #wake(): void {
    if (this.#isAwake) return
    this.#isAwake = true
    this.round = this.#scope.runInAsyncScope(() => Promise.resolve().then(() => this.#runRound()))
  }

  async #runRound(): Promise<void> {
    // What is under way must not be charged to the first step.
    await microtasksDone()
    this.#turns.beginRound()
    const left: Step[] = []
    let now = realNow()
    const end = now + ROUND_MS
    for (const step of this.#turns.sort(this.#waiting.splice(0))) {
      if (now > end || (this.#turns.isResting(step.callerId) && !step.isUrgent())) {
        left.push(step)
        continue
      }
      const start = now
      this.isInStep = true
      noteRunning(step.handler)
      step.begin()
      await microtasksDone()
      this.isInStep = false
      now = realNow()
      this.#turns.charge(step.callerId, now - start)
      this.#turns.noteTraffic(step.callerId)
    }
    noteRunning(null)
    this.#isAwake = now > end || this.#waiting.length > 0
    this.#waiting = [...left, ...this.#waiting]
    if (this.#isAwake) void this.#continueLater()
  }

  async #continueLater(): Promise<void> {
    await yieldToEventLoop()
    this.round = this.#runRound()
  }
}

/** Call it in a microtask: Node.js then runs all other microtasks before the next tick. */
function microtasksDone(): Promise<void> {
  return new Promise(resolve => process.nextTick(resolve))
}
