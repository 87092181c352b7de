/** Starts a state machine's timers while this node leads. It remembers when the next one is due, so waiting reads no rows. */

import { setTimeout as pause } from 'node:timers/promises'
import { Rejection } from '../../../sdk/machine/contract/rejection.ts'
import type { Channel } from '../../../sdk/machine/database/inner-calls.ts'
import type { DatabaseMachine } from '../../../sdk/machine/database/machine.ts'
import { Scheduler } from '../../../sdk/machine/database/scheduler.ts'
import type { CallerId } from '../../shared/caller-id.ts'
import { CULPRIT_REST_MS, type Handler, type TimerAttempt } from '../../shared/handler-note.ts'
import type { AgentLink } from '../agent-link.ts'
import { type CallOutcome, countCall } from '../call-counts.ts'
import type { MachineClock } from '../database/machine-clock.ts'
import { output } from '../output.ts'
import { realNow } from '../real-clocks.ts'
import type { Runner } from '../runner.ts'
import { runTraced } from '../running-handler.ts'

/** The loop wakes at least this often, because the node's role and the time can change without notice. */
const SLEEP_MS_MAX = 500
/** The timers are counted at most this often, because that reads an index of all of them. */
const SUMMARY_MS = 2_000

export const NO_REQUEST = -1

const FAILURES = {
  refused: 'the cluster has not stored a command',
  unknown: 'it is unknown whether the cluster has stored a command',
  dropped: 'a call has waited too long for its turn',
  elsewhere: 'this process no longer serves the state machine',
}

/** The cause is outside the state machine, and `status` shows it. */
class NotServed extends Error {}

/**
 * Carries the commands and queries of timers and actions to the runner. They belong to no request.
 * @param handler names the timer or action. It is missing for the scheduler's own calls
 */
function timerChannel(
  agent: AgentLink,
  runner: Runner,
  callerId: CallerId,
  handler?: Handler,
): Channel {
  return {
    async propose(bytes) {
      const problem = agent.view.mayRun ? null : await agent.call('prepare', NO_REQUEST)
      if (problem !== null) throw new NotServed(problem.detail)
      const proposal = { bytes, idempotency: null, request: NO_REQUEST, callerId, handler }
      const result = unwrapped(await runner.propose({ ...proposal, isOfTimer: true }))
      if (result.kind === 'done') return result.value as Uint8Array
      throw result instanceof Rejection ? result : new Error(result.code)
    },
    query: async bytes =>
      unwrapped(
        await runner.query(agent.view.sequence, { bytes, callerId, handler, isOfTimer: true }),
      ),
  }
}

function unwrapped<Value>(
  outcome: keyof typeof FAILURES | { thrown: unknown } | { value: Value },
): Value {
  if (typeof outcome === 'string') throw new NotServed(FAILURES[outcome])
  if ('thrown' in outcome) throw outcome.thrown
  return outcome.value
}

export class TimerLoop {
  readonly #agent: AgentLink
  readonly #clock: MachineClock
  readonly #scheduler: Scheduler
  /** No timer can start before this time. */
  #dueMs = 0
  /** The term in which this node has last looked at the timers as the leader. */
  #term: number | null = null
  /** If a timer has ended the last process, all timers with its name wait for `end`. */
  #rest: { readonly name: string; readonly end: Promise<void> } | null = null
  #hasChanged = true
  #summarizedAt = Number.NEGATIVE_INFINITY
  #wake: () => void = () => {}

  constructor(agent: AgentLink, runner: Runner, machine: DatabaseMachine, clock: MachineClock) {
    this.#agent = agent
    this.#clock = clock
    const onError = (part: string, error: unknown): void => {
      output.addError(part, error)
      // The next timer may end the process.
      agent.report()
    }
    const handlerOf = ({ id, name, attempts }: TimerAttempt): Handler => ({
      name: `${machine.kindOf(name) === 'action' ? 'action' : 'timer'} ${name}`,
      timer: { id, name, attempts },
    })
    const channelOf = (timer: TimerAttempt | null): Channel => {
      if (timer === null) return timerChannel(agent, runner, 'scheduler')
      const handler = handlerOf(timer)
      // The runner keeps the order of one caller's commands. Actions have no order, and must not time out behind a backlog.
      const callerId = machine.kindOf(timer.name) === 'action' ? handler.name : 'timers'
      return timerChannel(agent, runner, callerId, handler)
    }
    this.#scheduler = new Scheduler(machine, channelOf, onError)
    this.#scheduler.begin = async (timer, attempt) => {
      if (timer.name === this.#rest?.name) {
        const term = this.#term
        await this.#rest.end
        if (!this.#leads() || agent.view.node.term !== term)
          throw new NotServed('another node or version runs the timers now')
        // The timer may have been cancelled during the wait. A command checks that when it runs, but an action does not. So this
        // attempt of the action is skipped, and the scheduler claims the action again if it still exists.
        if (machine.kindOf(timer.name) === 'action') return
      }
      return runCounted(handlerOf(timer), attempt)
    }
    machine.timers.onChange = dueMs => this.#expect(dueMs)
  }

  /** @param culprit has ended the process before this one */
  async run(culprit?: TimerAttempt): Promise<never> {
    if (culprit !== undefined) {
      await this.#scheduler.fail(culprit)
      const end = pause(CULPRIT_REST_MS).then(() => {
        this.#rest = null
      })
      this.#rest = { name: culprit.name, end }
    }
    for (;;) {
      let sleepMs = SLEEP_MS_MAX
      try {
        if (await this.#mayStart()) {
          try {
            await this.#startDue()
          } finally {
            // Timers that cannot start become overdue.
            await this.#summarize()
          }
          this.#clock.setHasTimers(Number.isFinite(this.#dueMs))
          sleepMs = Math.min(sleepMs, this.#dueMs - this.#clock.ms())
        }
      } catch (error) {
        if (!(error instanceof NotServed)) output.addError('timers', error)
        this.#expect(0)
      }
      await this.#sleep(Math.max(0, sleepMs))
    }
  }

  #leads(): boolean {
    const { node, isRetired } = this.#agent.view
    return node.leader === node.id && !isRetired
  }

  async #mayStart(): Promise<boolean> {
    const { node } = this.#agent.view
    const isLeader = this.#leads()
    if (isLeader && node.term === this.#term) return true
    this.#scheduler.abortActions()
    this.#agent.timers = undefined
    this.#clock.setHasTimers(false)
    if (!isLeader) return false
    // Until a new leader has stored something, it may not have applied the last timers of the old one.
    if ((await this.#agent.call('prepare', NO_REQUEST)) !== null) return false
    this.#term = node.term
    this.#expect(0)
    return true
  }

  async #startDue(): Promise<void> {
    if (this.#dueMs > this.#clock.ms()) return
    this.#dueMs = Number.POSITIVE_INFINITY
    const dueMs = await this.#scheduler.nextDue()
    this.#expect(dueMs)
    if (dueMs > this.#clock.ms()) return
    for (const end of await this.#scheduler.startDue()) void end.then(() => this.#expect(0))
  }

  async #summarize(): Promise<void> {
    const mayDiffer = this.#hasChanged || this.#scheduler.isBusy
    if (!mayDiffer || realNow() < this.#summarizedAt + SUMMARY_MS) return
    this.#hasChanged = false
    this.#summarizedAt = realNow()
    this.#agent.timers = await this.#scheduler.summary(this.#clock.ms())
  }

  #expect(dueMs: number): void {
    this.#hasChanged = true
    if (dueMs >= this.#dueMs) return
    this.#dueMs = dueMs
    this.#wake()
  }

  async #sleep(ms: number): Promise<void> {
    let timeout: NodeJS.Timeout | undefined
    await new Promise<void>(resolve => {
      this.#wake = resolve
      timeout = setTimeout(resolve, ms)
    })
    clearTimeout(timeout)
  }
}

async function runCounted(handler: Handler, attempt: () => Promise<void>): Promise<void> {
  const start = realNow()
  let outcome: CallOutcome = 'done'
  try {
    await runTraced(handler, attempt)
  } catch (error) {
    outcome = error instanceof NotServed ? 'rejected' : 'failed'
    throw error
  } finally {
    countCall(handler.name, realNow() - start, outcome, null)
  }
}
