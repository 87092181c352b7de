/** The schemas of `GET /v1/fleet/edges` (all edges) and `GET /v1/fleet/edges/NAME` (one edge), which `raft-nginx status` and the page show. */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { nodeProblem } from '../../types/problems.ts'
import { TROUBLE_NAMES } from './edge-words.ts'
import { memberState } from './fleet-types.ts'

const count = z.int().min(0)
const names = z.array(z.string())

/** One thing that is wrong with an edge. edge-words.ts lists the kinds of trouble. */
export const finding = z.object({ trouble: z.enum(TROUBLE_NAMES), detail: z.string() })

const group = z.object({
  name: z.string().nullable().describe('Null for the gateways that are in no group.'),
  members: names,
  edges: names,
  off: count,
  troubled: count.describe('The number of edges that respond but have a problem.'),
})

export const edgeFleet = z
  .object({
    total: count.describe('The number of edges in the cluster.'),
    failure: z.string().describe('Why this agent cannot ask the edges, or an empty string.'),
    off: count,
    troubled: count.describe('The number of edges that respond but have a problem.'),
    versions: z.array(z.object({ version: z.string(), edges: count })),
    groups: z.array(group),
    outliers: z
      .array(finding.extend({ nodes: names }))
      .describe('The problems of edges, the worst first.'),
    serving: z
      .array(nodeProblem.extend({ node: z.string() }))
      .describe('Problems of sites and pools on edges.'),
  })
  .meta({ id: 'EdgeFleet' })

export const edgeDetail = z
  .object({
    name: z.string(),
    labels: z.record(z.string(), z.string()),
    groups: names,
    address: z
      .string()
      .nullable()
      .describe('The address at which the edge passes the log on to other edges, or null.'),
    joinedAt: z.number().describe('When the edge joined, in Unix ms.'),
    seenAt: z
      .number()
      .nullable()
      .describe(
        'When the edge last responded to this agent, in Unix ms; null if it has not since this agent started.',
      ),
    path: names.describe(
      'The nodes from a voter down to the parent of the edge; empty if the edge is not connected.',
    ),
    roundTripMs: z.number().nullable().describe('The round-trip time from the edge to its parent.'),
    children: names,
    status: memberState.nullable().describe('Null if the edge does not respond.'),
    findings: z.array(finding),
    conditions: z.array(nodeProblem),
  })
  .meta({ id: 'EdgeDetail' })

export type EdgeFinding = Json<typeof finding>
export type EdgeFleet = Json<typeof edgeFleet>
export type EdgeGroup = Json<typeof group>
export type EdgeDetail = Json<typeof edgeDetail>
