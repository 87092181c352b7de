/** The JSON of `/v1/edges`, for the agent and the command line. */

import { z } from 'zod'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import type { Json } from '../../../lib/pure/json-type.ts'
import { NODE_ID } from '../../../lib/pure/node-id.ts'
import { PUBLIC_KEY } from './keys.ts'

export const EDGES_PATH = '/v1/edges'
export const EDGES_PER_REQUEST_MAX = 1_000
/** How the line `tree` of `/readyz?verbose` begins on an edge that is up to date. `join` waits for it. */
export const FOLLOWS = 'follows the cluster'

export const edgeName = z.string().regex(NODE_ID, 'must be 1 to 64 letters, digits, ., _ or -')
export const edgeKey = z
  .string()
  .regex(PUBLIC_KEY, 'must be an Ed25519 public key: 32 bytes in base64url')
/** Every edge gets it, and commands print it. */
export const feedAddress = z
  .string()
  .regex(/^[\w.:[\]-]{3,255}$/, 'must be host:port')
  .refine(text => {
    const { host = '', port = 0 } = parseHostPort(text) ?? {}
    return host !== '' && port > 0
  }, 'must be host:port')

const listedEdge = z
  .strictObject({
    name: z.string(),
    key: z.string().describe('Its public key.'),
    address: z.string().nullable().describe('Where it feeds other edges; null: it feeds nobody.'),
    labels: z.record(z.string(), z.string()),
    token: z.string().nullable().describe('The id of its join token; null: an operator added it.'),
    joined: z.iso.datetime(),
    parent: z
      .string()
      .nullable()
      .optional()
      .describe(
        'Only with `?parents`: who feeds it now; null: it is not connected. An edge that is cut off leaves it out.',
      ),
  })
  .meta({ id: 'Edge' })
export type ListedEdge = Json<typeof listedEdge>

export const edgeList = z.strictObject({ edges: z.array(listedEdge).describe('By name.') })
export type EdgeList = Json<typeof edgeList>

export const knownVoters = z
  .array(z.strictObject({ id: z.string(), address: z.string(), key: z.string() }))
  .describe('For the setting `tree.voters` of an edge.')
export type KnownVoters = z.infer<typeof knownVoters>

export const removedEdge = z.strictObject({
  removed: z.boolean().describe('False: there was no such edge.'),
  validToken: z
    .string()
    .optional()
    .describe('The id of its join token, if that has neither expired nor been revoked.'),
})
export type RemovedEdge = Json<typeof removedEdge>
