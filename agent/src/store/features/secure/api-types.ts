/**
 * Defines the JSON of `/v1/cluster/openings`, which `raft-nginx secure` uses, and of the field
 * `openings` in `/status`. An "opening" is an insecure legacy permission: something that an earlier
 * release allowed, and that stays allowed until an operator closes it.
 */
import { z } from 'zod'
import type { Json } from '../../../shared/lib/json-type.ts'

export const OPENINGS_PATH = '/v1/cluster/openings'

/** A legacy permission that is open and has an effect on a node, with advice for the operator. */
const problem = z.object({
  name: z.string(),
  risk: z.string().describe('What an intruder could do.'),
  remedy: z.string().describe('How to remove the risk.'),
})

/** One node's view: the field `openings` in `/status`. */
export const ownOpenings = z.object({
  closed: z.array(z.string()).describe('The legacy permissions that are closed on this node.'),
  problems: z.array(problem).describe('The legacy permissions that are open and affect this node.'),
})

const opening = z.object({
  name: z.string(),
  closed: z.boolean(),
  applies: z.boolean().describe('Whether the permission affects any member at present.'),
  risk: z.string().describe('What an intruder could do while the permission is open.'),
  instead: z
    .string()
    .describe('What stops working once the permission is closed, and what to use instead.'),
})

const member = z.object({
  id: z.string(),
  openings: ownOpenings.nullable().describe('Null if the member has not reported its permissions.'),
  failure: z.string().nullable().describe('Why the member has not reported them; otherwise null.'),
})

/** The response of `GET /v1/cluster/openings`. */
export const clusterOpenings = z
  .object({
    openings: z.array(opening),
    members: z.array(member),
    obstacle: z
      .string()
      .nullable()
      .describe('Why the caller cannot close the permissions now; otherwise null.'),
    notes: z.array(z.string()).describe('The risks that remain when all permissions are closed.'),
  })
  .meta({ id: 'Openings' })

/** The body of `PUT /v1/cluster/openings`, which closes permissions or opens them again. */
export const openingsChange = z.strictObject({
  closed: z.boolean(),
  names: z
    .array(z.string().max(64))
    .max(64)
    .optional()
    .describe('The permissions to change. Default: all.'),
})

export const changedOpenings = z.object({
  changed: z
    .array(z.string())
    .describe('The legacy permissions that this request has closed or opened.'),
})

export type OpeningProblem = Json<typeof problem>
export type OwnOpenings = Json<typeof ownOpenings>
export type MemberOpenings = Json<typeof member>
export type ClusterOpenings = Json<typeof clusterOpenings>
