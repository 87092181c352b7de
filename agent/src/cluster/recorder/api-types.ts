/** The recorder's fields of `/status`. */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { nodeProblem } from '../../types/problems.ts'

const count = z.int().min(0)

/** The field `health` of `/status`. */
export const ownHealth = z.object({
  problems: z
    .array(nodeProblem)
    .describe(
      "The problems of this node's disk, data, certificate and config sync. Empty if the request came through a gateway.",
    ),
})

/** The field `tree` of `/status`. */
export const treeStatus = z.object({
  edges: count.describe('The number of edges in the cluster.'),
  parent: z
    .string()
    .nullable()
    .optional()
    .describe('The node from which this edge gets the log, or null. Missing on a member.'),
  depth: count
    .optional()
    .describe('The level of this edge in the tree: 1 if its parent is a voter.'),
  children: count.optional(),
  problem: z
    .object({ kind: z.string(), message: z.string(), since: z.number() })
    .nullable()
    .optional()
    .describe('Why this edge does not follow the log.'),
})

/** The field `fleet` of `/status`. */
export const siteManagerState = z
  .object({
    state: z.string().describe('starting, running, stalled (it does not respond) or down.'),
    since: z.number().describe('Since when it is in this state, Unix ms.'),
    restarts: count.describe('How often this agent has started it again.'),
    lastFailure: z
      .string()
      .nullable()
      .optional()
      .describe('Why it last ended. Missing if the request came through a gateway.'),
  })
  .describe(
    'The site manager, which is the process for sites and rules. Unless it is running, the fields about them are out of date, or null.',
  )

export type TreeStatus = Json<typeof treeStatus>
