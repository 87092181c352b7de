/**
 * Installation steps. They run in order; if one fails, those before it are undone in reverse order.
 */

import { messageOf } from '../lib/pure/error-message.ts'

export interface Step {
  /** an imperative such as "write /etc/…"; '' is not printed */
  readonly what: string
  /**
   * Whether nothing has to be done.
   * @param done the earlier steps that ran; in a preview, those that would
   */
  holds(done: readonly Step[]): boolean
  /** @throws Error if it fails; the step must not have changed anything then */
  perform(): void | Promise<void>
  /**
   * Reverts `perform`.
   * @returns what was done, as an imperative; null if there was nothing to revert
   */
  undo(): string | null | Promise<string | null>
  /** reason to skip the step */
  readonly leftOut?: string
  /** the step does not count as a change of the host, and is not printed */
  readonly isCheck?: boolean
}

export interface StepOptions {
  readonly dryRun: boolean
  readonly say: (line: string) => void
}

/**
 * Runs the steps. If one fails, undoes the earlier ones.
 * @returns the steps that ran
 * @throws the error of the failed step
 */
export async function performAll(steps: readonly Step[], options: StepOptions): Promise<Step[]> {
  const done: Step[] = []
  for (const step of steps) {
    try {
      if (await performIfDue(step, done, options)) done.push(step)
    } catch (error) {
      if (!options.dryRun)
        for (const earlier of done.reverse()) await takeBack(earlier, options.say)
      throw error
    }
  }
  return done
}

/**
 * Runs every step, even if others fail.
 * @throws Error with all failures
 */
export async function performEach(steps: readonly Step[], options: StepOptions): Promise<Step[]> {
  const done: Step[] = []
  const faults: string[] = []
  for (const step of steps) {
    try {
      if (await performIfDue(step, done, options)) done.push(step)
    } catch (error) {
      faults.push(`could not ${step.what}: ${messageOf(error)}`)
    }
  }
  if (faults.length > 0) throw new Error(`${faults.join('\n')}\nall other steps succeeded`)
  return done
}

async function performIfDue(step: Step, done: Step[], options: StepOptions): Promise<boolean> {
  const { dryRun, say } = options
  if (step.leftOut !== undefined) {
    say(`skipped: ${step.what} (${step.leftOut})`)
    return false
  }
  if (step.holds(done)) return false
  if (step.what !== '' && !step.isCheck) say(`${dryRun ? 'would ' : ''}${step.what}`)
  if (!dryRun) await step.perform()
  return true
}

/** An error here must not prevent the other steps from being undone. */
async function takeBack(step: Step, say: (line: string) => void): Promise<void> {
  try {
    const what = await step.undo()
    if (what !== null) say(`undo: ${what}`)
  } catch (error) {
    say(`could not undo: ${step.what}: ${messageOf(error)}`)
  }
}

/** A step without undo, because repeating it does no harm. */
export function actStep(
  what: string,
  perform: Step['perform'],
  holds: Step['holds'] = () => false,
): Step {
  return { what, holds, perform, undo: () => null }
}

/** A step that changes nothing: it tests something, or waits for it. */
export function checkStep(what: string, perform: Step['perform'], holds?: Step['holds']): Step {
  return { ...actStep(what, perform, holds), isCheck: true }
}

/** A step that only acts on undo: after all later steps were undone. */
export function afterUndo(undo: Step['undo']): Step {
  return { ...checkStep('', () => {}), undo }
}

/** A condition for `holds`: none of these steps has run. */
export function noneRan(steps: readonly Step[]): Step['holds'] {
  return done => !steps.some(step => done.includes(step))
}

/** What a set-up or removal reports. `--json` prints it as it is. */
export interface Outcome {
  /** in a preview: whether something would change */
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
  if (dryRun) return [...notes, 'preview: nothing was changed'].join('\n')
  const agent = ready ? 'the agent is ready' : `the agent runs, but is NOT READY: ${reason}`
  return [
    ...notes,
    ...(gateway === null ? [] : [`clients reach the store at ${gateway}`]),
    ...(ready === null ? [] : [agent]),
    `done: ${changed ? 'changed' : 'unchanged'}`,
  ].join('\n')
}
