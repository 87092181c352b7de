/**
 * Decides how many gateways each stage of a rollout has, and which gateways suit a stage best. A
 * fleet of 50 gateways has stages of 1, 5 and 50. The best gateway has enough of the affected
 * traffic for a verdict, but no more, so that a faulty change affects few visitors.
 */
import type { Rollout } from '../model/stages/api-types.ts'
import { countOf } from '../traffic/feature.ts'
import { ALL_TRAFFIC, REQUESTS_MIN, type TrafficReading } from './comparison.ts'

/** A gateway that could take part in a stage. */
export interface Candidate {
  readonly node: string
  /**
   * The gateway's request counters of the last `seconds`, for each site and pool, and under
   * `ALL_TRAFFIC` for the total.
   */
  readonly reading: TrafficReading
  readonly seconds: number
  /**
   * Whether the gateway is only a last choice: it can take part, but others should be preferred.
   * This is true if the gateway already has a fault in an affected site. It is also true for the
   * leader: if the change killed the leader's agent, the next leader would withdraw the change, but
   * the old leader's nginx would keep running it.
   */
  readonly isUnfit: boolean
}

/**
 * A score is a list of numbers. The first number that differs decides, and the higher number wins.
 */
export interface ScoredGateway {
  readonly node: string
  readonly score: readonly number[]
}

interface StageSettings {
  /** Lists of sites and pools. Each list must get enough requests in total during a stage. */
  readonly needs: readonly (readonly string[])[]
  /** How long a stage is watched. */
  readonly seconds: number
}

/**
 * The middle stage has at most this many gateways, because the rollout's record lists them by name.
 */
const MIDDLE_STAGE_MAX = 100
/**
 * This many requests in a stage are enough. More would hardly improve the verdict, and would expose
 * more visitors to a faulty change.
 */
const ENOUGH_REQUESTS = 1_000

/**
 * Returns the number of gateways in each stage: `firstSize`, then a tenth of the fleet (2 to 100),
 * then all. A fleet of up to three gateways has no middle stage.
 */
export function stageSizes(gateways: number, firstSize: number): number[] {
  const tenth = Math.min(MIDDLE_STAGE_MAX, Math.max(2, Math.ceil(gateways / 10)))
  return [firstSize, ...(gateways > 3 && tenth > firstSize ? [tenth] : []), gateways]
}

/**
 * Whether the rollout is in its last stage, in which all gateways have the change. The first stage
 * never counts as the last.
 */
export function isLastStage({ stage, stages }: Pick<Rollout, 'stage' | 'stages'>): boolean {
  return stage > 1 && stage >= stages.length
}

/**
 * Returns the names of the gateways, the best for a stage first.
 * @param candidates the members, which are scored here
 * @param edges the edges, which have computed their own scores
 */
export function rankGateways(
  candidates: readonly Candidate[],
  settings: StageSettings,
  edges: readonly ScoredGateway[] = [],
): string[] {
  // Edges round their scores, so the members' scores must be rounded too.
  const isCoarse = edges.length > 0
  const scored = candidates.map(candidate => ({
    node: candidate.node,
    score: scoreOf(candidate, settings, isCoarse),
  }))
  const compareScores = (a: readonly number[], b: readonly number[]): number =>
    b.map((value, index) => value - (a[index] ?? 0)).find(difference => difference !== 0) ?? 0
  return [...scored, ...edges]
    .sort((a, b) => compareScores(a.score, b.score))
    .map(({ node }) => node)
}

/**
 * Returns a gateway's score, with the most important criterion first.
 * @param isCoarse rounds the number of requests to a power of two, so that many edges have the same
 * score and their responses can be merged
 */
export function scoreOf(
  { reading, seconds: measuredSeconds, isUnfit: isLastChoice }: Candidate,
  { needs, seconds }: StageSettings,
  isCoarse: boolean,
): number[] {
  // Extrapolate the recent requests to the length of a stage.
  const expectedOf = (subjects: readonly string[]): number =>
    subjects.reduce((sum, name) => sum + countOf(reading[name] ?? [], 'requests'), 0) *
    (seconds / measuredSeconds)
  const countNeedsAbove = (requests: number): number =>
    needs.filter(need => expectedOf(need) > requests).length
  const expected = isCoarse
    ? 2 ** Math.round(Math.log2(expectedOf([ALL_TRAFFIC])))
    : expectedOf([ALL_TRAFFIC])
  return [
    // The number of lists in `needs` with any traffic, and the number with enough for a verdict
    // (`REQUESTS_MIN`).
    countNeedsAbove(0),
    countNeedsAbove(REQUESTS_MIN),
    Number(!isLastChoice),
    // More traffic is better up to `ENOUGH_REQUESTS`. Above that number, less traffic is better.
    Math.min(expected, ENOUGH_REQUESTS),
    -expected,
  ]
}
