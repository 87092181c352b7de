/** The one loop that polls until something is done. */
import { setTimeout as pause } from 'node:timers/promises'

export interface Wait<State> {
  readonly first: State
  /** Null: nothing is known now, so the previous state stays. An error ends the wait. */
  read(): Promise<State | null>
  /** Until how long after the start this state is worth another look. 0: the wait is over. */
  waitMs(state: State, waitedMs: number): number
  readonly pollMs: number
  /** By `performance.now()`. Default: now. */
  readonly startedAt?: number
  /** Ends the wait with an error. */
  readonly signal?: AbortSignal
}

/** Reads the state again and again, until it is no longer worth waiting. Returns the last one. */
export async function waitFor<State>(wait: Wait<State>): Promise<State> {
  const { startedAt = performance.now(), signal } = wait
  let state = wait.first
  for (;;) {
    const waitedMs = performance.now() - startedAt
    if (waitedMs >= wait.waitMs(state, waitedMs)) return state
    await pause(wait.pollMs, undefined, { signal })
    state = (await wait.read()) ?? state
  }
}

export interface Poll extends Pick<Wait<unknown>, 'pollMs' | 'signal'> {
  readonly timeoutMs: number
}

/** Calls `find` at once, and then again and again. Returns its first result that is not null or false, or null after the timeout. */
export async function pollUntil<Found>(
  find: () => Found | null | false | Promise<Found | null | false>,
  { timeoutMs, ...poll }: Poll,
): Promise<Found | null> {
  const startedAt = performance.now()
  const read = async (): Promise<Found | null> => {
    const found = await find()
    return found === false ? null : found
  }
  const waitMs = (found: Found | null): number => (found === null ? timeoutMs : 0)
  return waitFor({ ...poll, startedAt, first: await read(), read, waitMs })
}
