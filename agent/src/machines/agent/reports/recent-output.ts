/** What a deployed state machine has reported on this node. It outlives the state machine's processes. */

import { createErrorLog, type ErrorLog } from '../../../lib/os/error-log.ts'
import { Histogram } from '../../../lib/pure/histogram.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { ConsoleLine, MachineError } from '../../../types/machines.ts'
import { CALL_SECONDS, entryFor, FAILING } from '../../shared/call-counts.ts'
import {
  type CallCounts,
  COMPARISON,
  type Failure,
  LOSSY_SNAPSHOT,
  type Report,
} from '../../shared/protocol.ts'
import { MachineLog } from './machine-log.ts'

export const ERRORS_MAX = 10
export const LINES_MAX = 20

export interface Total {
  readonly seconds: Histogram
  calls: number
  errors: number
  /** The handler counts as failing until this time, by the agent's monotonic clock. */
  failingUntil: number
}

function newTotal(): Total {
  return { seconds: new Histogram(CALL_SECONDS), calls: 0, errors: 0, failingUntil: 0 }
}

/** Adds up the calls of one version's handlers on this node. */
export class HandlerTotals {
  readonly byName: Map<string, Total> = new Map()

  add(reported: readonly CallCounts[], nowMs: number): void {
    for (const { handler, buckets, seconds, errors, isFailing } of reported) {
      const total = entryFor(this.byName, handler, newTotal)
      total.seconds.add(buckets, seconds)
      total.calls += buckets.reduce((sum, count) => sum + count, 0)
      total.errors += errors
      if (isFailing) total.failingUntil = nowMs + FAILING.MS
    }
  }

  /** Returns the names of the failing handlers, sorted. */
  failing(nowMs: number): string[] {
    return [...this.byName]
      .flatMap(([name, total]) => (total.failingUntil > nowMs ? name : []))
      .sort()
  }
}

export class RecentOutput {
  /** Equal errors are listed once. */
  errors: MachineError[] = []
  readonly log: MachineLog = new MachineLog()
  handlers: HandlerTotals = new HandlerTotals()
  errorCount = 0
  timers: Report['timers']
  /** The Unix time in ms at which this node last differed, or 0. Other errors may have pushed that error out of the list. */
  differedAt = 0
  hasLossySnapshot = false
  /** The last start has failed before any of the machine's code ran. */
  hasHostFailed = false
  /** The last two times at which the machine's process has ended through its own fault, in Unix ms, or 0. */
  crashedAt = { last: 0, before: 0 }
  readonly #name: string
  readonly #log: ErrorLog
  /** Frequent errors must not keep a difference out of the agent's log. */
  readonly #logDifference: ErrorLog

  constructor(name: string, logger: Logger) {
    this.#name = name
    this.#log = createErrorLog(logger)
    this.#logDifference = createErrorLog(logger)
  }

  /** @param nowMs monotonic */
  add({ state, errors, timers, calls = [] }: Report, nowMs: number): void {
    if (state !== 'starting') this.hasHostFailed = false
    this.handlers.add(calls, nowMs)
    this.timers = timers
    for (const error of errors) this.addError(error)
  }

  /** Returns the last `console` lines of one version, for `machine show`. */
  linesOf(version: number): ConsoleLine[] {
    return this.log.consoleLines
      .slice(-LINES_MAX)
      .filter(line => line.version === version)
      .map(({ time, text }) => ({ time, text }))
  }

  addError(failure: Failure): void {
    const earlier = this.errors.find(error => keyOfError(error) === keyOfError(failure))
    const others = this.errors.filter(error => error !== earlier)
    this.errors = [...others, { ...failure, count: (earlier?.count ?? 0) + 1 }].slice(-ERRORS_MAX)
    this.errorCount++
    if (failure.part === COMPARISON) this.differedAt = failure.time
    this.hasLossySnapshot ||= failure.part === LOSSY_SNAPSHOT
    const log = failure.part === COMPARISON ? this.#logDifference : this.#log
    log(textOfError(failure), `an error in the state machine ${this.#name}`)
  }

  noteCrash(time: number): void {
    this.crashedAt = { last: time, before: this.crashedAt.last }
  }

  /** Forgets the errors and the counts of handlers, which do not apply to a new version. */
  clear(): void {
    this.handlers = new HandlerTotals()
    this.errors = []
    this.differedAt = 0
    this.crashedAt = { last: 0, before: 0 }
    this.hasLossySnapshot = false
    this.hasHostFailed = false
  }
}

export function keyOfError({ part, message, at }: Failure): string {
  return JSON.stringify([part, message, at])
}

export function textOfError({ part, message, at }: Failure): string {
  return `${part}: ${message}${at === null ? '' : ` (${at})`}`
}
