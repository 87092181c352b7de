/**
 * Decides how many gateways each stage of a rollout has, and which gateways suit a stage best. A
 * fleet of 50 gateways has stages of 1, 5 and 50. The best gateway has enough of the affected
 * traffic for a verdict, but no more, so that a faulty change affects few visitors.
 */

import { createHash } from 'node:crypto'
import { z } from 'zod'
import { forEachInTurns } from '../../lib/os/turns.ts'
import type { EdgeResponse, FoldedEdges } from '../../platform/gather/topic.ts'
import type { NodesBehind } from '../../types/gateways/progress-text.ts'
import { GATEWAY_KIND, GROUP_KIND, type Labels, selects } from '../../types/rules/groups.ts'
import type { RuleEdits } from '../changes/staging/staged.ts'
import type { Rollout } from '../model/stages/api-types.ts'
import { countOf } from '../traffic/feature.ts'
import { ALL_TRAFFIC, REQUESTS_MIN, type TrafficReading } from './comparison.ts'
import type { RolloutRecord } from './store.ts'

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
interface ScoredGateway {
  readonly node: string
  readonly score: readonly number[]
}

type StageSettings = Pick<RolloutRecord, 'needs' | 'seconds'>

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

/**
 * The leader's query, which the types call a "question": the rollout's id, the Unix seconds whose
 * traffic is scored, and the leader's time in Unix ms.
 */
const querySchema = z.object({ id: z.int(), span: z.tuple([z.int(), z.int()]), now: z.number() })
/**
 * An edge's score, or a text that says why the edge cannot take part, or null if the edge has no
 * nginx.
 */
const scoreOrReasonSchema = z.union([z.array(z.number()).max(8), z.string().max(200), z.null()])

export type RankQuestion = z.output<typeof querySchema>
export type ScoreOrReason = z.output<typeof scoreOrReasonSchema>

interface EdgeRanking {
  readonly scored: readonly ScoredGateway[]
  /** The edges that cannot take part, grouped by reason. */
  readonly unfit: readonly NodesBehind[]
  /** The number of edges, except those that report that they have no nginx. */
  readonly gateways: number
}

/**
 * Defines the query that ranks the edges. A fleet may have a thousand, so the leader does not fetch
 * their traffic. It sends one query down their tree, and each edge responds with `ownStanding`: its
 * own score, or the reason why it cannot take part. Equal responses are merged on their way up.
 */
export function edgeRankingQuery(
  ownStanding: (query: RankQuestion) => Promise<ScoreOrReason>,
): FoldedEdges<RankQuestion, ScoreOrReason> {
  return {
    // `question` and `value` parse the query and one edge's response. `FoldedEdges` means that
    // equal responses are merged.
    name: 'rollout',
    timeoutMs: 3_000,
    question: json => querySchema.parse(json),
    value: json => scoreOrReasonSchema.parse(json),
    own: ownStanding,
  }
}

/**
 * Splits the responses into edges with a score and edges that cannot take part. An edge that does
 * not respond cannot take part.
 * @param rolloutId seeds the order of edges with equal scores
 */
export function rankingOf(
  responses: readonly EdgeResponse<ScoreOrReason>[],
  rolloutId: number,
): EdgeRanking {
  // Each response stands for the edges in `nodes`. If they have not responded, `silence` says why,
  // and that reason becomes their standing.
  const standings = responses
    .map(({ nodes, value, silence }) => ({ nodes, value: silence?.detail ?? value }))
    .filter(({ value }) => value !== null)
  return {
    scored: standings.flatMap(({ value: score, nodes }) =>
      Array.isArray(score) ? shuffled(nodes, rolloutId).map(node => ({ node, score })) : [],
    ),
    unfit: standings.flatMap(({ value: why, nodes }) =>
      typeof why === 'string' ? { nodes, why } : [],
    ),
    gateways: standings.reduce((sum, { nodes }) => sum + nodes.length, 0),
  }
}

/**
 * Shuffles the edges. Their names often begin with a region, so in alphabetical order a stage would
 * cover only one region, and every rollout would use the same edges.
 */
function shuffled(nodes: readonly string[], seed: number): string[] {
  const keyed = nodes.map(node => ({
    node,
    sortKey: createHash('sha256').update(`${seed} ${node}`).digest().readUInt32BE(),
  }))
  return keyed.sort((a, b) => a.sortKey - b.sortKey).map(({ node }) => node)
}

/**
 * A rule of the kind `gateway` has `labels`, and a rule of the kind `group` has `select`, which
 * chooses gateways by their labels.
 */
type GatewayOrGroupRule = { readonly labels?: Labels; readonly select?: Labels } | null
type RuleLookup = (name: string) => unknown

/**
 * The gateways on which one part of a change has an effect. Only they can test it, so the first
 * stage needs a gateway from every audience: a change of one rule for the group `eu` and one for
 * `us` starts on two gateways.
 */
type Audience = readonly string[]

/** Returns the audiences of a change, except those that are empty or have all gateways. */
export async function audiencesOf(
  { writes, before }: RuleEdits,
  gateways: Audience,
): Promise<Audience[]> {
  const after: RuleLookup = name => (writes.has(name) ? writes.get(name) : before(name))
  // Many rules have the same audience. A key describes an audience, so that the audience is
  // computed only once.
  const audiences = new Map<string, Audience>()
  const addAudience = (key: string, belongs: (node: string) => boolean): void => {
    if (!audiences.has(key)) audiences.set(key, gateways.filter(belongs))
  }

  await forEachInTurns(writes, ([name, rule]) => {
    const oldRule = before(name)
    // If the rule is the definition of a group, `definedGroup` is the name of that group.
    const definedGroup = name.startsWith(`${GROUP_KIND}/`)
      ? name.slice(GROUP_KIND.length + 1)
      : null
    const [oldGroup, newGroup] = [oldRule, rule].map(version => definedGroup ?? version?.group)
    const changesAudience =
      oldRule !== null && rule !== null && (definedGroup !== null || oldGroup !== newGroup)

    // A rule that moves to another group, or a group with a new selector, has two audiences: the
    // gateways that the rule or group now covers, and the gateways that it no longer covers.
    const hadRule = (node: string): boolean => isInGroup(before, node, oldGroup)
    const hasRule = (node: string): boolean => isInGroup(after, node, newGroup)
    if (changesAudience) {
      addAudience(`${oldGroup} to ${newGroup}: comes`, node => hasRule(node) && !hadRule(node))
      addAudience(`${oldGroup} to ${newGroup}: goes`, node => hadRule(node) && !hasRule(node))
    } else if (definedGroup === null)
      addAudience(rule ? `in ${newGroup}` : `was in ${oldGroup}`, rule ? hasRule : hadRule)
  })

  return [...audiences.values()].filter(({ length }) => length > 0 && length < gateways.length)
}

/**
 * Chooses one gateway for the first stage, or as many gateways as are needed to cover every
 * audience.
 * @param candidates the gateways that can take part, the best first
 * @param first the gateway that `--stage-first` names. If that gateway is not in `candidates`, the
 * result is empty.
 */
export function chooseFirstStageGateways(
  candidates: readonly string[],
  audiences: readonly Audience[],
  first: string | undefined,
): string[] {
  if (first !== undefined && !candidates.includes(first)) return []

  const chosen = first === undefined ? [] : [first]
  // The smallest audiences are handled first, because a gateway chosen for a small audience may
  // also belong to a larger one. The last entry, `candidates`, ensures that at least one gateway is
  // chosen.
  for (const audience of [...audiences.toSorted((a, b) => a.length - b.length), candidates]) {
    const inAudience = new Set(audience)
    const best = candidates.find(node => inAudience.has(node))
    if (best !== undefined && !chosen.some(node => inAudience.has(node))) chosen.push(best)
  }
  return chosen
}

/** Whether a gateway is in a group. A rule without a group applies to all gateways. */
function isInGroup(ruleOf: RuleLookup, node: string, group: string | undefined): boolean {
  if (group === undefined) return true
  const select = (ruleOf(`${GROUP_KIND}/${group}`) as GatewayOrGroupRule)?.select
  const labels = (ruleOf(`${GATEWAY_KIND}/${node}`) as GatewayOrGroupRule)?.labels
  return select !== undefined && selects(select, labels ?? {})
}
