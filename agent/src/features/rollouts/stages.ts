/** Chooses the size and the gateways of each stage. Pure. */
import type { Rollout } from '../../model/rollouts/api-types.ts'
import { countOf } from '../traffic/feature.ts'
import { ALL, REQUESTS_MIN, type Reading } from './comparison.ts'

export interface Candidate {
  readonly node: string
  /** The gateway's traffic of the last `seconds`. */
  readonly reading: Reading
  readonly seconds: number
  /** Whether the gateway is the leader, or already has a fault in an affected site. */
  readonly isUnfit: boolean
}

/** Scores are compared from the left, and a higher one is better. */
export interface Scored {
  readonly node: string
  readonly score: readonly number[]
}

interface Terms {
  readonly needs: readonly (readonly string[])[]
  readonly seconds: number
}

/** The record of a rollout names the gateways of its stage. */
const MIDDLE_MAX = 100
/** More requests in a stage add little to a verdict, and more visitors would meet a mistake. */
const ENOUGH_REQUESTS = 1_000

/** Returns the sizes of the stages: the first, a tenth (2 to 100), and all. Up to three gateways have no middle stage. */
export function stagesFor(gateways: number, first: number): number[] {
  const tenth = Math.min(MIDDLE_MAX, Math.max(2, Math.ceil(gateways / 10)))
  return [first, ...(gateways > 3 && tenth > first ? [tenth] : []), gateways]
}

/** Whether all gateways that serve have the change, after an earlier stage has passed. */
export function isLastStage({ stage, stages }: Pick<Rollout, 'stage' | 'stages'>): boolean {
  return stage > 1 && stage >= stages.length
}

/**
 * Orders the gateways for a stage. Those with traffic for all `needs` come first. Among them the leader comes last, because a gateway
 * whose agent is dead keeps a withdrawn change.
 * @param edges they have computed their own scores
 */
export function ranked(
  candidates: readonly Candidate[],
  terms: Terms,
  edges: readonly Scored[] = [],
): string[] {
  // Members and edges must be comparable.
  const isCoarse = edges.length > 0
  const scored = candidates.map(each => ({
    node: each.node,
    score: scoreOf(each, terms, isCoarse),
  }))
  const order = (a: readonly number[], b: readonly number[]): number =>
    b.map((value, at) => value - (a[at] ?? 0)).find(difference => difference !== 0) ?? 0
  return [...scored, ...edges].sort((a, b) => order(a.score, b.score)).map(({ node }) => node)
}

/** @param isCoarse requests count in powers of two, so that many edges have the same score */
export function scoreOf(
  { reading, seconds: counted, isUnfit }: Candidate,
  { needs, seconds }: Terms,
  isCoarse: boolean,
): number[] {
  const expectedOf = (subjects: readonly string[]): number =>
    subjects.reduce((sum, name) => sum + countOf(reading[name] ?? [], 'requests'), 0) *
    (seconds / counted)
  const above = (requests: number): number =>
    needs.filter(need => expectedOf(need) > requests).length
  const expected = isCoarse ? 2 ** Math.round(Math.log2(expectedOf([ALL]))) : expectedOf([ALL])
  return [
    above(0),
    above(REQUESTS_MIN),
    Number(!isUnfit),
    Math.min(expected, ENOUGH_REQUESTS),
    -expected,
  ]
}
