/** Ends user's code that runs for too long, and keeps the process. If that fails, as inside some built-in functions, the agent kills it. */

import { runBreakable } from './breakable.ts'
import { repairBuiltIns } from './built-ins.ts'
import type { Ending, LimitThread } from './limit-thread/limit-thread.ts'
import { realNow } from './real-clocks.ts'

/** The time limit of one command or query. */
const TIME_LIMIT_MS = 1_000
/**
 * The timeout of `vm` starts a thread, which is expensive. So all commands or queries that begin within this time, a *slice*,
 * share one timeout.
 */
const SLICE_MS = 50
/**
 * An interrupted SQL statement throws. If the SQLite driver throws after the timeout of `vm`, it aborts the process. Version 13
 * also does so if it builds a statement's first row then. So that timeout comes this long after the interrupt.
 */
const UNWIND_MS = 300

export const TOO_LONG = `it was ended at the time limit of ${TIME_LIMIT_MS / 1000} s, perhaps in an endless loop`

/** A signal from outside has ended the slice, which only a `LimitThread` can tell. The item is not at fault, and must run again. */
export const CUT_SHORT = 'it was ended by a signal'

/** The time at which the running slice is interrupted. */
let deadline = Number.POSITIVE_INFINITY

/** Ends a native call, which `vm` cannot do. */
export interface Interrupt {
  /** Replaces `TIME_LIMIT_MS`. */
  readonly limitMs?: number
  after(ms: number): void
  cancel(): void
}

/** @throws `TOO_LONG` once the running slice has been interrupted */
export function requireTimeLeft(): void {
  if (realNow() >= deadline) throw TOO_LONG
}

/** What a command or query has thrown. In the result of `runSlice`, it belongs to the item after the last result. */
export interface Thrown {
  /** This is `TOO_LONG` after the time limit, and `CUT_SHORT` after a signal. */
  readonly thrown: unknown
}

/** Runs `act` for the first items, at least one, until the slice is over or `act` fails. */
export function runSlice<Item, Result>(
  items: readonly Item[],
  act: (item: Item) => Result,
  interrupt: Interrupt | null = null,
  thread: LimitThread | null = null,
): { readonly results: Result[]; readonly failure: Thrown | null } {
  const itemMs = interrupt?.limitMs ?? TIME_LIMIT_MS
  const results: Result[] = []
  let failure: Thrown | null = null
  const run = (): void => {
    const end = realNow() + SLICE_MS
    if (interrupt !== null) deadline = end + itemMs
    interrupt?.after(itemMs + SLICE_MS)
    try {
      for (const item of items) {
        const result = act(item)
        // The item may have caught the error of its interrupted call.
        requireTimeLeft()
        results.push(result)
        if (realNow() > end) return
      }
    } catch (thrown) {
      failure = { thrown: realNow() >= deadline ? TOO_LONG : thrown }
    }
  }
  repairBuiltIns()
  try {
    const limitMs = itemMs + SLICE_MS + (interrupt === null ? 0 : UNWIND_MS)
    const ending = thread?.run(run, limitMs) ?? runWithTimeout(run, limitMs)
    // The limit may also strike just after the last item.
    if (ending !== 'returned' && results.length < items.length)
      failure ??= { thrown: ending === 'signal' ? CUT_SHORT : TOO_LONG }
  } finally {
    interrupt?.cancel()
    deadline = Number.POSITIVE_INFINITY
    repairBuiltIns()
  }
  return { results, failure }
}

function runWithTimeout(run: () => void, timeout: number): Ending {
  return runBreakable(run, { timeout }) ? 'returned' : 'too-long'
}

/** Limits what the user's code awaits. @param lateError creates the error with which it rejects after `ms` */
export function awaitInTime<Value>(
  promise: Promise<Value>,
  ms: number,
  lateError: () => Error,
): Promise<Value> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(lateError()), ms)
    promise.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}

/** @throws what `act` throws, or `TOO_LONG` */
export function runInTime(act: () => void, interrupt: Interrupt | null = null): void {
  const { failure } = runSlice([null], act, interrupt)
  if (failure !== null) throw failure.thrown
}
