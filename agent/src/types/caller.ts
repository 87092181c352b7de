/** The JSON of `/v1/caller`, for the agent, the command line and the page. */
import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'

export const CALLER_PATH = '/v1/caller'

export const callerJson = z
  .strictObject({
    accessor: z.string().nullable().describe('Of its token; null without one.'),
    name: z.string(),
    role: z.enum(['client', 'monitor', 'admin']),
    allow: z.array(z.string()).describe('The scopes of its token.'),
    rules: z
      .array(z.strictObject({ prefix: z.string(), access: z.enum(['deny', 'read', 'write']) }))
      .describe('Its rights on keys, the longest prefix first. The first that matches decides.'),
    mayOperate: z
      .boolean()
      .describe(
        'False: from there it changes no members, rules or certificates, whatever its role.',
      ),
    mayAddMembers: z
      .boolean()
      .describe('Whether from there it may also add members and move the leadership.'),
    reserved: z
      .string()
      .nullable()
      .describe('The prefix of the keys of config sync, if from there it gets only their names.'),
  })
  .meta({ id: 'Caller' })

export type CallerJson = Json<typeof callerJson>
