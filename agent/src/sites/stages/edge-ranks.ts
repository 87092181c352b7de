/**
 * Finds out which edges are best suited for a stage of a rollout, for observer.ts. An edge is a
 * node that follows the log without being a member.
 *
 * A fleet may have a thousand edges, so the leader does not fetch their traffic. Edges form a tree,
 * in which each one gets the log from its parent. The leader sends one query down that tree, and
 * each edge responds with its "standing" (`ScoreOrReason`): its own score (`scoreOf` in stages.ts),
 * or the reason why it cannot take part. Equal responses are merged on their way up.
 */
import { createHash } from 'node:crypto'
import { z } from 'zod'
import type { EdgeResponse, FoldedEdges } from '../../platform/gather/topic.ts'
import type { NodesBehind } from '../../types/gateways/progress-text.ts'
import type { ScoredGateway } from './stages.ts'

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

export interface EdgeRanking {
  readonly scored: readonly ScoredGateway[]
  /** The edges that cannot take part, grouped by reason. */
  readonly unfit: readonly NodesBehind[]
  /** The number of edges, except those that report that they have no nginx. */
  readonly gateways: number
}

/**
 * Defines the query for the edges, in the form that platform/gather takes.
 * @param ownStanding computes this node's standing. It is called only on an edge.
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
