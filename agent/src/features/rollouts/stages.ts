/** How many gateways each stage has, and which. Pure. */
import type { Rollout } from '../../model/rollouts/api-types.ts'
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

/** Compared from the left; higher is better. */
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
const PLENTY = 1_000

/** The first, a tenth but from 2 to 100, all. Up to three gateways have no middle stage. */
export function stagesFor(gateways: number, first: number): number[] {
  const tenth = Math.min(MIDDLE_MAX, Math.max(2, Math.ceil(gateways / 10)))
  return [first, ...(gateways > 3 && tenth > first ? [tenth] : []), gateways]
}

/** Whether all gateways that serve have the change, after an earlier stage has passed. */
export function isLastStage({ stage, stages }: Pick<Rollout, 'stage' | 'stages'>): boolean {
  return stage > 1 && stage >= stages.length
}

/**
 * The best first: those with traffic for all `needs`. Among them the leader comes last, since a gateway whose agent is dead keeps
 * a change that is withdrawn.
 * @param edges they have worked out their scores themselves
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
  const dueOf = (subjects: readonly string[]): number =>
    subjects.reduce((sum, name) => sum + countOf(reading[name] ?? [], 'requests'), 0) *
    (seconds / counted)
  const above = (requests: number): number => needs.filter(need => dueOf(need) > requests).length
  const due = isCoarse ? 2 ** Math.round(Math.log2(dueOf([ALL]))) : dueOf([ALL])
  return [above(0), above(REQUESTS_MIN), Number(!isUnfit), Math.min(due, PLENTY), -due]
}
