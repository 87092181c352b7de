/** What the forms of the state machine share. A counter is the list of its increments, so the end of a run shows which have counted. */

export type Counters = Map<string, string[]>

/** What a command does after it has incremented. */
export type Ending = 'return' | 'throw' | 'loop'

export interface Increment {
  readonly counter: string
  readonly id: string
  readonly ending: Ending
  /** Makes the command large, so that snapshots are due sooner. */
  readonly padding: string
}

/** @returns the new count */
export function increment(counters: Counters, { counter, id, ending }: Increment): number {
  const ids = counters.get(counter) ?? []
  counters.set(counter, ids)
  ids.push(id)
  end(ending)
  return ids.length
}

export function end(ending: Ending): void {
  if (ending === 'throw') throw new Error('half done')
  while (ending === 'loop') {
    // The time limit ends it.
  }
}

export function countOf(counters: Counters, counter: string): number {
  return counters.get(counter)?.length ?? 0
}
