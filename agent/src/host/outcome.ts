/** What a set-up or removal reports. `--json` prints it as it is. */

import type { Step } from './steps.ts'

export interface Outcome {
  /** in a dry run: whether something would change */
  readonly changed: boolean
  /** the steps that changed something */
  readonly steps: readonly string[]
  /** null: no agent was started */
  readonly ready: boolean | null
  /** why the agent is not ready */
  readonly reason: string | null
  /** URL of the store's own server */
  readonly gateway: string | null
  /** warnings and advice for the operator */
  readonly notes: readonly string[]
}

export function outcomeOf(done: readonly Step[], notes: readonly string[]): Outcome {
  const steps = done.filter(step => !step.isCheck).map(step => step.what)
  return { changed: steps.length > 0, steps, ready: null, reason: null, gateway: null, notes }
}

/** The last lines of the output. */
export function summaryOf(
  { changed, ready, reason, gateway, notes }: Outcome,
  dryRun: boolean,
): string {
  if (dryRun) return [...notes, 'dry run: nothing was changed'].join('\n')
  const agent = ready ? 'the agent is ready' : `the agent runs, but is NOT READY: ${reason}`
  return [
    ...notes,
    ...(gateway === null ? [] : [`clients reach the store at ${gateway}`]),
    ...(ready === null ? [] : [agent]),
    `done: ${changed ? 'changed' : 'unchanged'}`,
  ].join('\n')
}
