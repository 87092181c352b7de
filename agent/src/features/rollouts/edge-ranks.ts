/**
 * Ranks the edges for a stage. Each edge computes its own score, and equal scores are merged on
 * their way up the tree.
 */
import { createHash } from 'node:crypto'
import { z } from 'zod'
import type { NodesBehind } from '../../model/gateways/progress-text.ts'
import type { EdgeResponse, FoldedEdges } from '../../platform/gather/topic.ts'
import type { Scored } from './stages.ts'

const question = z.object({ id: z.int(), span: z.tuple([z.int(), z.int()]), now: z.number() })
/** An edge's score, a text that says why it cannot take part, or null if it has no nginx. */
const standing = z.union([z.array(z.number()).max(8), z.string().max(200), z.null()])

export type RankQuestion = z.output<typeof question>
export type Standing = z.output<typeof standing>

export interface EdgeRanking {
  readonly scored: readonly Scored[]
  readonly unfit: readonly NodesBehind[]
  /** The number of edges that have, or may have, an nginx. */
  readonly gateways: number
}

/**
 * @param own returns this edge's standing for a rollout, based on its traffic in the query's span
 */
export function standingOfEdges(
  own: (question: RankQuestion) => Promise<Standing>,
): FoldedEdges<RankQuestion, Standing> {
  return {
    name: 'rollout',
    timeoutMs: 3_000,
    question: json => question.parse(json),
    value: json => standing.parse(json),
    own,
  }
}

/** @param id the rollout's id, which seeds the order of equal edges */
export function rankingOf(responses: readonly EdgeResponse<Standing>[], id: number): EdgeRanking {
  const answers = responses
    .map(({ nodes, value, silence }) => ({ nodes, value: silence?.detail ?? value }))
    .filter(({ value }) => value !== null)
  return {
    scored: answers.flatMap(({ value: score, nodes }) =>
      Array.isArray(score) ? shuffled(nodes, id).map(node => ({ node, score })) : [],
    ),
    unfit: answers.flatMap(({ value: why, nodes }) =>
      typeof why === 'string' ? { nodes, why } : [],
    ),
    gateways: answers.reduce((sum, { nodes }) => sum + nodes.length, 0),
  }
}

/**
 * Shuffles the edges. Names often begin with a region, and a stage should neither cover only one
 * region nor always use the same edges.
 */
function shuffled(nodes: readonly string[], seed: number): string[] {
  const lots = nodes.map(node => ({
    node,
    lot: createHash('sha256').update(`${seed} ${node}`).digest().readUInt32BE(),
  }))
  return lots.sort((a, b) => a.lot - b.lot).map(({ node }) => node)
}
