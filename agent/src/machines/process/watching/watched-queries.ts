/**
 * Watched queries. A request with `Accept: text/event-stream` takes its ordinary route once, so all its checks hold. If the
 * response is the result of a query, that query is evaluated again after changes:
 *
 *     the state machine's process                  │ the agent
 *     watched-queries.ts ─► new results ─►  │ ../../agent/requests/streams/streams.ts ─► result-stream.ts, one for each client
 *
 * After a change, a *pass* evaluates the watched queries again, and sends the results that differ. Watchers of the same query form
 * a *group*, and share one evaluation unless the query reads its caller. A pass takes each caller's quickest queries, up to
 * `CALLER_MS`. The other queries go to the *slow lane*, where callers take turns, and delay only each other.
 *
 * A stream ends with its process or its lifetime, and when its query fails. The client then connects again, and gets the result or the error.
 *
 * What must never happen: a client gets an older state than before, or a result that was made for another caller.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { latin1 } from '../../../lib/os/buffers.ts'
import type { Caller } from '../../../sdk/machine/contract/caller.ts'
import type { CallerId } from '../../shared/caller-id.ts'
import { cpuTimeCap } from '../../shared/cpu-time.ts'
import type { NewResult, View } from '../../shared/protocol.ts'
import { digestOf } from '../freshness.ts'
import { realNow } from '../real-clocks.ts'
import type { Runner } from '../runner.ts'
import { nameOfCall } from '../running-handler.ts'

export const WATCHED_BYTES_MAX = 1024 * 1024
/** The most results in one message to the agent. They fit even if each has `WATCHED_BYTES_MAX`. */
const PUSHED_MAX = 24
/** Each lane pauses so that evaluating and sending take at most 1 / `TIME_SHARE` of a core's time. */
const TIME_SHARE = 10
/** After a quiet period, a lane may work for this time without a pause, so that a single change reaches many clients at once. */
const BURST_MS = 100
/** Stands for what is not measured in a pass over the watchers, such as grouping them. */
const PASS_MS = 2
/** How much of a pass one caller may take. */
const CALLER_MS = 20
/**
 * A lane gives queries to the runner in *steps* of about this size, since other requests wait for a step. The last evaluations
 * give the estimate.
 */
const STEP = { QUERIES: 256, MS: 5, BYTES: 1024 * 1024 }

/** A query whose first result its client has got. */
export interface Watched {
  readonly bytes: Uint8Array
  readonly caller: Caller
  readonly callerId: CallerId
  readonly value: Uint8Array
  /** A batch that `value` includes. */
  readonly sequence: number
  readonly ms: number
  /** The watch ends after this time. Default: no limit. */
  readonly lifetimeMs?: number | undefined
}

interface Watcher extends Pick<Watched, 'bytes' | 'caller' | 'callerId'> {
  readonly request: number
  readonly expiry: NodeJS.Timeout | undefined
  readonly queryKey: string
  /** This key is equal only for the same query of callers who cannot be told apart. */
  readonly personalKey: string
  /** The last evaluation has read its caller. */
  isPersonal: boolean
  /** The watcher waits in the slow lane, so passes leave it out. */
  isDeferred: boolean
  sequence: number
  last: { readonly hash: string; readonly bytes: number; readonly ms: number }
}

/** The watchers of a group share one evaluation. */
type Group = [Watcher, ...Watcher[]]

interface Lane {
  /** To the runner a lane is one caller, since an evaluation may serve many. */
  readonly callerId: CallerId
  /** The lane pauses until this time, by `realNow`. Its work so far is then within `TIME_SHARE`. */
  restedAt: number
}

interface WatchersAgent {
  readonly view: Pick<View, 'sequence'>
  /** Sends changed results, and waits for no client. @returns the milliseconds that the agent has spent on it */
  push(results: readonly NewResult[]): Promise<number>
  end(error: unknown): void
}

export class WatchedQueries {
  readonly #agent: WatchersAgent
  readonly #runner: Pick<Runner, 'query'>
  readonly #watchers = new Map<number, Watcher>()
  /** No watcher has an older batch, except in the pass that is under way. */
  #oldest = Number.POSITIVE_INFINITY
  #isRunning = false
  readonly #quick: Lane = { callerId: 'watchers', restedAt: Number.NEGATIVE_INFINITY }
  readonly #slow: Lane = { callerId: 'slow watchers', restedAt: Number.NEGATIVE_INFINITY }
  /** What waits in the slow lane, in the order of the callers' turns. */
  readonly #deferred = new Map<CallerId, Group[]>()
  /** What each caller's queries have taken in this pass. A change of the data can make them much slower than they were. */
  readonly #usedMs = new Map<CallerId, number>()

  constructor(agent: WatchersAgent, runner: Pick<Runner, 'query'>) {
    this.#agent = agent
    this.#runner = runner
  }

  add(request: number, watched: Watched): void {
    const { bytes, caller, callerId, value, sequence, ms, lifetimeMs } = watched
    const queryKey = digestOf(bytes)
    // `auth` can be any value, which JSON might not show in full.
    const callerKey = caller.auth === null ? digestOf(JSON.stringify(caller)) : request
    const personalKey = `${queryKey} ${callerKey}`
    const last = { hash: digestOf(value), bytes: value.length, ms }
    this.#watchers.set(request, {
      request,
      bytes,
      caller,
      callerId,
      expiry: lifetimeMs ? setTimeout(() => this.#expire(request), lifetimeMs) : undefined,
      queryKey,
      personalKey,
      isPersonal: false,
      isDeferred: false,
      sequence,
      last,
    })
    this.#oldest = Math.min(this.#oldest, sequence)
    this.wake()
  }

  remove(request: number): void {
    clearTimeout(this.#watchers.get(request)?.expiry)
    this.#watchers.delete(request)
  }

  /** Call it when the view has changed. */
  wake(): void {
    if (!this.#isRunning) this.#run().catch(error => this.#agent.end(error))
  }

  #expire(request: number): void {
    this.remove(request)
    this.#agent.push([{ requests: [request], body: null }]).catch(error => this.#agent.end(error))
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    while (this.#watchers.size > 0 && this.#oldest < this.#agent.view.sequence) {
      this.#oldest = this.#agent.view.sequence
      const behind = [...this.#watchers.values()].filter(
        ({ sequence, isDeferred }) => sequence < this.#oldest && !isDeferred,
      )
      const groups = this.#deferExcess(groupsOf(behind))
      this.#usedMs.clear()
      await rest(this.#quick, PASS_MS)
      while (groups.length > 0) await this.#step(this.#quick, takeStep(groups))
    }
    this.#isRunning = false
  }

  /** A group counts for its oldest watcher. @returns the groups that stay in the pass */
  #deferExcess(groups: Group[]): Group[] {
    const excess: Group[] = []
    const usedMs = new Map<CallerId, number>()
    for (const group of groups.toSorted(([a], [b]) => a.last.ms - b.last.ms)) {
      const [{ callerId, last }] = group
      const ms = (usedMs.get(callerId) ?? 0) + last.ms
      usedMs.set(callerId, ms)
      if (ms > CALLER_MS) excess.push(group)
    }
    this.#defer(excess)
    return groups.filter(([{ isDeferred }]) => !isDeferred)
  }

  #defer(groups: readonly Group[]): void {
    const wasIdle = this.#deferred.size === 0
    for (const group of groups) {
      const [{ callerId }] = group
      for (const watcher of group) watcher.isDeferred = true
      const waiting = this.#deferred.get(callerId) ?? []
      waiting.push(group)
      this.#deferred.set(callerId, waiting)
    }
    if (wasIdle) this.#runSlowLane().catch(error => this.#agent.end(error))
  }

  async #runSlowLane(): Promise<void> {
    // A caller who is added again comes up again, after the others.
    for (const [callerId, waiting] of this.#deferred) {
      const groups = takeStep(waiting)
      await this.#step(this.#slow, groups)
      for (const watcher of groups.flat()) {
        watcher.isDeferred = false
        this.#oldest = Math.min(this.#oldest, watcher.sequence)
      }
      this.wake()
      this.#deferred.delete(callerId)
      if (waiting.length > 0) this.#deferred.set(callerId, waiting)
    }
  }

  async #step(lane: Lane, groups: readonly Group[]): Promise<void> {
    const results: NewResult[] = []
    const capped = cpuTimeCap()
    const skipped: Group[] = []
    let totalMs = 0
    let excessMs = 0
    const evaluate = async (group: Group): Promise<void> => {
      const ms = await this.#evaluate(lane, group, results)
      if (ms === null) skipped.push(group)
      else totalMs += ms
      if (ms !== null && lane === this.#quick) excessMs += this.#charge(group, ms)
    }
    await Promise.all(groups.map(evaluate))
    const ownMs = capped(totalMs - excessMs)
    spend(this.#slow, capped(totalMs) - ownMs)
    this.#defer(skipped.filter(group => this.#isWanted(group)))
    let agentsMs = 0
    while (results.length > 0) agentsMs += await this.#agent.push(results.splice(0, PUSHED_MAX))
    await rest(lane, ownMs + agentsMs)
  }

  /** @returns how much of this time is beyond the caller's part of the pass */
  #charge([{ callerId }]: Group, ms: number): number {
    const usedMs = (this.#usedMs.get(callerId) ?? 0) + ms
    this.#usedMs.set(callerId, usedMs)
    return Math.min(ms, Math.max(0, usedMs - CALLER_MS))
  }

  #isWanted(group: Group): boolean {
    return group.some(({ request }) => this.#watchers.has(request))
  }

  /** Whether the group's caller has used up their part of the pass, and no other caller waits for the result. */
  #isExcess(group: Group): boolean {
    const [{ callerId }] = group
    const usedMs = this.#usedMs.get(callerId) ?? 0
    return usedMs > CALLER_MS && group.every(watcher => watcher.callerId === callerId)
  }

  /** Adds to `results` what has changed. @returns how long that has taken; null if the query has not run */
  async #evaluate(lane: Lane, group: Group, results: NewResult[]): Promise<number | null> {
    const isAbandoned = (): boolean =>
      !this.#isWanted(group) || (lane === this.#quick && this.#isExcess(group))
    if (isAbandoned()) return null
    const [first] = group
    const { sequence } = this.#agent.view
    let isPersonal = false
    const caller = (): Caller => {
      isPersonal = true
      return first.caller
    }
    const handler = { name: `watched ${nameOfCall('query', first.bytes)}` }
    const outcome = await this.#runner.query(sequence, {
      bytes: first.bytes,
      caller,
      callerId: lane.callerId,
      handler,
      isAbandoned,
    })
    if (outcome === 'dropped') return null
    const start = realNow()
    const served = this.#servedOf(group, isPersonal)
    if (
      typeof outcome === 'string' ||
      'thrown' in outcome ||
      outcome.value.length > WATCHED_BYTES_MAX
    ) {
      for (const { request } of served) this.remove(request)
      results.push({ requests: served.map(({ request }) => request), body: null })
      return typeof outcome === 'string' ? 0 : outcome.ms
    }
    const { value, ms } = outcome
    const last = { hash: digestOf(value), bytes: value.length, ms }
    const requests = served
      .filter(watcher => watcher.last.hash !== last.hash)
      .map(({ request }) => request)
    for (const watcher of served) {
      watcher.sequence = sequence
      watcher.last = last
    }
    if (requests.length > 0) results.push({ requests, body: latin1(value) })
    return ms + realNow() - start
  }

  /**
   * The watchers who may get the result that was made for the group's first watcher. The others get their own evaluation in the
   * next pass.
   */
  #servedOf(group: Group, isPersonal: boolean): readonly Watcher[] {
    for (const watcher of group) watcher.isPersonal = isPersonal
    if (!isPersonal) return group
    const served = group.filter(({ personalKey }) => personalKey === group[0].personalKey)
    if (served.length < group.length) this.#oldest = -1
    return served
  }
}

function spend(lane: Lane, ms: number): void {
  lane.restedAt = Math.max(lane.restedAt, realNow() - BURST_MS * TIME_SHARE) + ms * TIME_SHARE
}

async function rest(lane: Lane, spentMs: number): Promise<void> {
  spend(lane, spentMs)
  const now = realNow()
  if (lane.restedAt > now) await pause(lane.restedAt - now)
}

function groupsOf(watchers: readonly Watcher[]): Group[] {
  const groups = new Map<string, Group>()
  for (const watcher of watchers) {
    const key = watcher.isPersonal ? watcher.personalKey : watcher.queryKey
    const group = groups.get(key)
    if (group === undefined) groups.set(key, [watcher])
    else group.push(watcher)
  }
  return [...groups.values()]
}

/** Removes the first groups, at least one. */
function takeStep(groups: Group[]): Group[] {
  let ms = 0
  let bytes = 0
  const end = groups.findIndex(([{ last }], at) => {
    ms += last.ms
    bytes += last.bytes
    return at + 1 >= STEP.QUERIES || ms >= STEP.MS || bytes >= STEP.BYTES
  })
  return groups.splice(0, end < 0 ? groups.length : end + 1)
}
