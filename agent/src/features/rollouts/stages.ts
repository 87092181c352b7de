/** How many gateways each stage has, and which. Pure. */
import { countOf } from '../traffic/feature.ts'
import { ALL, REQUESTS_MIN, type Reading } from './comparison.ts'

export interface Candidate {
  readonly node: string
  /** its traffic of the last `seconds` */
  readonly reading: Reading
  readonly seconds: number
  /** It is the leader, or has trouble with the affected sites already. */
  readonly isUnfit: boolean
}

/** More requests in a stage add little to a verdict, and more visitors would meet a mistake. */
const PLENTY = 1_000

/** The first, a tenth but at least two, all. Up to three gateways have no middle stage. */
export function stagesFor(gateways: number, first: number): number[] {
  const tenth = Math.max(2, Math.ceil(gateways / 10))
  return [first, ...(gateways > 3 && tenth > first ? [tenth] : []), gateways]
}

/**
 * The best first: those with traffic for all `needs`. Among them the leader comes last, since a gateway whose agent is dead keeps
 * a change that is withdrawn.
 */
export function ranked(
  candidates: readonly Candidate[],
  { needs, seconds }: { readonly needs: readonly (readonly string[])[]; readonly seconds: number },
): string[] {
  const scored = candidates.map(({ node, reading, seconds: counted, isUnfit }) => {
    const dueOf = (subjects: readonly string[]): number =>
      subjects.reduce((sum, name) => sum + countOf(reading[name] ?? [], 'requests'), 0) *
      (seconds / counted)
    const above = (requests: number): number => needs.filter(need => dueOf(need) > requests).length
    const due = dueOf([ALL])
    const score = [above(0), above(REQUESTS_MIN), Number(!isUnfit), Math.min(due, PLENTY), -due]
    return { node, score }
  })
  const order = (a: readonly number[], b: readonly number[]): number =>
    b.map((value, at) => value - (a[at] ?? 0)).find(difference => difference !== 0) ?? 0
  return scored.sort((a, b) => order(a.score, b.score)).map(({ node }) => node)
}
