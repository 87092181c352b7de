/** The loop with which commands and the leader wait for gateways. What is worth waiting for is decided in model/gateways/verdict.ts. */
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
