/** What the ways to choose a backend share: turns, and what this nginx knows of failures. */
import { poolState } from './pool.ts'

/** How long this nginx avoids a backend that has not responded. */
export const AVOID_MS = 5000

/** `unreached`: it has not even accepted a connection. */
export type Mark = 'failed' | 'unreached'

/** Without shared memory, the clock takes the place of turns. */
export function nextTurn(counter: string): number {
  return poolState()?.incr(counter, 1, 0) ?? Date.now()
}

export function serverAt(
  servers: readonly string[],
  weights: readonly number[],
  place: number,
): string {
  let end = 0
  for (let at = 0; at < servers.length; at++) {
    end += weights[at] as number
    if (place < end) return servers[at] as string
  }
  return ''
}

export function hasMark(mark: Mark, server: string, withinMs: number): boolean {
  const time = poolState()?.get(`${mark} ${server}`)
  return time !== undefined && Math.abs(Date.now() - time) < withinMs
}
