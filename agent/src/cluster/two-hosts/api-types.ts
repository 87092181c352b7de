/**
 * Defines the messages about takeovers that agents and commands exchange. In a takeover
 * (`raft-nginx takeover`), one voter removes the lost voters and continues as a cluster of its own.
 */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { featureProblem } from '../../types/problems.ts'

export const TAKEOVER_PATH = '/v1/cluster/takeover'
export const STANDING_PATH = '/v1/cluster/standing'
/** The number of latest takeovers that the ledger (the cluster's records about hosts) keeps. */
export const TAKEOVERS_MAX = 8

const name = z.string().regex(NODE_ID)
const index = z.int().min(0)

/**
 * The signed statement that a voter has taken over. It proves to a removed host that it is no
 * longer a member.
 */
export const declaration = z.object({
  by: name.describe('The voter that took over.'),
  at: z.int().min(0).max(8e15).describe('Unix time in ms.'),
  index: index.describe("The index of that voter's last log entry before the takeover."),
  term: index.describe('The term of that entry.'),
  lost: z
    .array(z.string())
    .describe('The data directories of the removed members, each as the digest in its `data`.'),
  key: z
    .string()
    .describe("That voter's public key, as PEM; empty in a cluster without certificates."),
  proof: z.string().describe("That voter's signature of `by`, `at`, `index`, `term` and `lost`."),
})
export type Declaration = Json<typeof declaration>

/**
 * The response of `STANDING_PATH`: a node's state, and the takeovers that it knows. Any host may
 * ask for it, even one that is no longer a member.
 */
export const standing = z.object({
  node: name,
  data: z.string().describe("A digest that identifies the node's data directory."),
  hasLeader: z.boolean(),
  applied: z.object({ index, term: index }),
  takeovers: z.array(declaration).max(TAKEOVERS_MAX),
})
export type Standing = Json<typeof standing>

export const takeoverRequest = z.strictObject({
  node: name.describe('The node that should take over. Any other node refuses the request.'),
  force: z
    .boolean()
    .default(false)
    .describe('Take over even if another voter has already done so.'),
})

/** What a takeover would do, or has done. */
export const takeoverPlan = z.strictObject({
  node: z.string(),
  address: z.string().describe("The node's HTTP address, through which other hosts join."),
  takesTokens: z.boolean().describe('Whether hosts join with a join token.'),
  changed: z
    .boolean()
    .describe(
      'False if this node has already taken over and is the only voter. The other fields then describe that takeover.',
    ),
  lastIndex: index,
  undecided: index.describe(
    'The number of writes whose outcome was unknown, and which now take effect.',
  ),
  isComplete: z.boolean().describe('Whether this node has every acknowledged write.'),
  supersededBy: z
    .string()
    .nullable()
    .describe('Another voter that has already taken over, or null.'),
  voters: z.array(z.string()).describe('The voters that are removed.'),
  dropped: z
    .array(z.string())
    .describe(
      'The non-voting members that are removed, because they may have data that this node lacks.',
    ),
  kept: z.array(z.string()).describe('The members that stay.'),
})
export type TakeoverPlan = Json<typeof takeoverPlan>

/** The field `takeover` of `/status`. */
export const takeoverStatus = z.object({ problems: z.array(featureProblem) })
