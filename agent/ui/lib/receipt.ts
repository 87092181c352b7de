/** What the response to any change, or to its preview, says besides its own data. */
import { adviceOf, type Finding, messagesOf } from '../../src/types/rules/guards.ts'

interface Reply {
  readonly warnings?: readonly string[] | undefined
  readonly findings?: readonly Finding[] | undefined
  /** the number of the change in the history */
  readonly change?: number | undefined
  /** The change is staged, and goes out with this rollout. */
  readonly rollout?: number | undefined
}

export interface Receipt extends Pick<Reply, 'change' | 'rollout'> {
  /** with the findings of the guards */
  readonly warnings: readonly string[]
}

export function receiptOf({ warnings = [], findings = [], change, rollout }: Reply): Receipt {
  // The routes of sites repeat their findings as warnings.
  const others = findings.filter(finding => !warnings.includes(adviceOf(finding)))
  return { warnings: [...warnings, ...messagesOf(others)], change, rollout }
}
