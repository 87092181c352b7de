/** Compares what the clients of the deployed counters were told with the increments that a node has at the end. */

/**
 * - `acknowledged`: counts once
 * - `refused`, `half-done`: never counts
 * - `unknown`: counts at most once
 */
export type Fate = 'acknowledged' | 'refused' | 'half-done' | 'unknown'

export interface Sent {
  readonly id: string
  readonly fate: Fate
  /** A clock has jumped by as much as an `Idempotency-Key` lasts, so a repeated request may count again. */
  mayRepeat: boolean
}

/**
 * @param counted the ids of all counters
 * @returns one text for each kind of fault
 */
export function miscounted(
  sent: readonly Sent[],
  counted: readonly string[],
  what = 'increments',
): string[] {
  const times = new Map<string, number>()
  for (const id of counted) times.set(id, (times.get(id) ?? 0) + 1)
  const faults = new Map<string, string[]>()
  const note = (fault: string, id: string): void => {
    const ids = faults.get(fault) ?? []
    faults.set(fault, ids)
    ids.push(id)
  }
  for (const each of sent) {
    const fault = faultOf(each, times.get(each.id) ?? 0)
    if (fault !== null) note(`${each.fate} ${what} ${fault}`, each.id)
    times.delete(each.id)
  }
  for (const id of times.keys()) note(`${what} that nobody has sent`, id)
  return [...faults].map(([fault, ids]) => `${fault}: ${ids.length}, such as ${ids[0]}`)
}

function faultOf({ fate, mayRepeat }: Sent, times: number): string | null {
  if (fate === 'refused' || fate === 'half-done') return times > 0 ? 'that count' : null
  if (times > 1 && !mayRepeat) return 'that count more than once'
  return times === 0 && fate === 'acknowledged' ? 'that are lost' : null
}
