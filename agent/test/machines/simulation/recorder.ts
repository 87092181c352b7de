/** Collects the history of one seed for the checker, and its story for a reader. */
import { inspect } from 'node:util'
import type { Attempt, Fault, FaultKind, Run, Write } from '../promises/history.ts'
import type { PlannedRequest } from './scenario.ts'
import { type Life, time } from './time.ts'

export interface LiveRun extends Run {
  readonly events: Run['events'][number][]
  readonly process: Life
  /** Its node had been elected, and had not yet applied an entry of its term. */
  readonly isOnNewLeader: boolean
  /** It has responded on an edge or a replica that knew no leader. */
  lackedLeader?: boolean
}

export interface LiveAttempt extends Attempt {
  readonly planned: PlannedRequest
  /** How long its client has waited. */
  ms: number
}

export class Recorder {
  readonly attempts: LiveAttempt[] = []
  readonly runs: LiveRun[] = []
  readonly writes: Write[] = []
  readonly faults: Fault[] = []
  /** What has gone wrong besides the promises. */
  readonly errors: string[] = []
  /** How many read barriers the processes have asked for. */
  barriers = 0
  /** How many routes the deployments have not waited for. */
  cutRoutes = 0
  /** Null unless somebody wants it. */
  readonly story: string[] | null
  #stamps = 0

  constructor(tellsStory: boolean) {
    this.story = tellsStory ? [] : null
  }

  /** The clock of the history. No two events have the same time. */
  stamp(): number {
    return ++this.#stamps
  }

  say(who: string, what: string, details?: unknown): void {
    if (this.story === null) return
    const options = { depth: 4, breakLength: Number.POSITIVE_INFINITY, compact: true }
    const text = details === undefined ? '' : inspect(details, options)
    this.story.push(`${String(time.now).padStart(6)} ${who} ${what} ${text}`)
  }

  noteError(error: unknown): void {
    this.errors.push(inspect(error))
  }

  /** Notes a fault from which the cluster has recovered after this time. */
  noteFault(kind: FaultKind, node: string, ms: number): void {
    const fault = { kind, node, from: this.stamp(), to: Number.POSITIVE_INFINITY }
    this.faults.push(fault)
    time.after(ms, () => Object.assign(fault, { to: this.stamp() }))
  }
}
