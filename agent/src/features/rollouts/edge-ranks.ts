/** Which edges suit a stage. Each edge works out its own score, and equal scores fold in the tree. */
import { createHash } from 'node:crypto'
import { z } from 'zod'
import { EDGE_IS_OFF, type NodesBehind } from '../../model/gateways/progress-text.ts'
import { type Folded, folded } from '../../platform/gather/fold.ts'
import type { Gather, Tree } from '../../platform/gather/tree.ts'
import type { Span } from './sample.ts'
import type { Scored } from './stages.ts'

const question = z.object({ id: z.int(), span: z.tuple([z.int(), z.int()]), now: z.number() })
/** A text says why the edge cannot take part. Null: it has no nginx. */
const standing = z.union([z.array(z.number()).max(8), z.string().max(200), z.null()])

export type Standing = z.output<typeof standing>

export interface EdgeRanking {
  readonly scored: readonly Scored[]
  readonly unfit: readonly NodesBehind[]
  /** how many have an nginx, or may have */
  readonly gateways: number
}

const GATHER_MS = 3_000

export class EdgeRanks {
  readonly #gather: Gather<z.output<typeof question>, Folded<Standing>>

  /** @param own the standing of this edge for a rollout, by its traffic in that span */
  constructor(
    self: string,
    tree: Pick<Tree, 'topic'>,
    own: (id: number, span: Span, askedAt: number) => Promise<Standing>,
  ) {
    this.#gather = tree.topic(
      folded(self, {
        name: 'rollout',
        question: question.parse,
        own: ({ id, span, now }) => own(id, span, now),
        value: standing.parse,
      }),
    )
  }

  /** Asks nobody if `edges` is empty. */
  async of(
    edges: readonly string[],
    id: number,
    [from, end]: Span,
    now: number,
  ): Promise<EdgeRanking> {
    if (edges.length === 0) return { scored: [], unfit: [], gateways: 0 }
    const { value, silent } = await this.#gather({ id, span: [from, end], now }, GATHER_MS)
    const wanted = new Set(edges)
    const answers = [...(value ?? []), { value: EDGE_IS_OFF, names: silent }]
      .map(({ value, names }) => ({ value, nodes: names.filter(name => wanted.has(name)) }))
      .filter(({ value, nodes }) => value !== null && nodes.length > 0)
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
}

/** Names often begin with their region, and a stage should not be of one region, nor always the same. */
function shuffled(nodes: readonly string[], seed: number): string[] {
  const lots = nodes.map(node => ({
    node,
    lot: createHash('sha256').update(`${seed} ${node}`).digest().readUInt32BE(),
  }))
  return lots.sort((a, b) => a.lot - b.lot).map(({ node }) => node)
}
