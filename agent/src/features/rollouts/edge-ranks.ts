/** Which edges suit a stage. Each edge works out its own score, and equal scores fold in the tree. */
import { createHash } from 'node:crypto'
import { z } from 'zod'
import type { NodesBehind } from '../../model/gateways/progress-text.ts'
import type { EdgeResponse, FoldedEdges } from '../../platform/gather/topic.ts'
import type { Scored } from './stages.ts'

const question = z.object({ id: z.int(), span: z.tuple([z.int(), z.int()]), now: z.number() })
/** A text says why the edge cannot take part. Null: it has no nginx. */
const standing = z.union([z.array(z.number()).max(8), z.string().max(200), z.null()])

export type RankQuestion = z.output<typeof question>
export type Standing = z.output<typeof standing>

export interface EdgeRanking {
  readonly scored: readonly Scored[]
  readonly unfit: readonly NodesBehind[]
  /** how many have an nginx, or may have */
  readonly gateways: number
}

/** @param own the standing of this edge for a rollout, by its traffic in that span */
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

/** @param id of the rollout */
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

/** Names often begin with their region, and a stage should not be of one region, nor always the same. */
function shuffled(nodes: readonly string[], seed: number): string[] {
  const lots = nodes.map(node => ({
    node,
    lot: createHash('sha256').update(`${seed} ${node}`).digest().readUInt32BE(),
  }))
  return lots.sort((a, b) => a.lot - b.lot).map(({ node }) => node)
}
