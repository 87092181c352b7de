/** One row has the head rows of all steps, with tabs between them, so that a request with dynamic rules reads only that one. */
import type { RuleKind } from './kind.ts'

export interface StepHead {
  readonly kind: string
  /** the row that the step gets in place of the kind's own, if it exists */
  readonly head: string
}

/** In the order in which the steps run. */
export function stepHeadsOf(kinds: readonly RuleKind[]): StepHead[] {
  return kinds
    .flatMap(({ name, step }) => (step ? { kind: name, head: name, ...step } : []))
    .sort((a, b) => a.order - b.order)
}

/** An agent and a script with different steps do not share the row. */
export function headsRowName(steps: readonly StepHead[]): string {
  return `#${steps.map(({ kind }) => kind.slice(0, 2)).join('')}`
}

export function headsRowText(
  steps: readonly StepHead[],
  rows: ReadonlyMap<string, string>,
): string {
  return steps.map(({ head }) => rows.get(head) ?? '').join('\t')
}
