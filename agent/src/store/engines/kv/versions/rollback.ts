import { bufferOf } from '../../../../lib/os/buffers.ts'
import type { RollbackPlan, RollbackStep } from './answers.ts'

type Action = RollbackStep['action']

/** The result of the command `roll-back`, as JSON. Frozen: the state hash contains it. */
export interface RollbackSummary {
  /** the log entry to which it goes back */
  readonly to: number
  /** its own log entry; missing in a preview */
  readonly index?: number
  readonly counts: Readonly<Record<Action, number>>
  /** the first keys of each action */
  readonly keys: readonly { readonly key: string; readonly action: Action }[]
}

const NAMED_KEYS_MAX = 10

export function summarize({ index, steps }: RollbackPlan): RollbackSummary {
  const counts = { add: 0, replace: 0, remove: 0, skip: 0 }
  const keys: RollbackSummary['keys'][number][] = []
  for (const { key, action } of steps) {
    if (++counts[action] <= NAMED_KEYS_MAX) keys.push({ key: bufferOf(key).toString(), action })
  }
  return { to: index, counts, keys }
}
