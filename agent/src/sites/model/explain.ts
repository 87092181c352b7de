/** The JSON of `POST /v1/explain`. Imports nothing of Node, so that the page can use the types. */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

export const EXPLAIN_PATH = '/v1/explain'

const textOrNull = z.string().nullable()

export const explainRequest = z.strictObject({
  url: z.string().min(1).max(8000).describe('Without a scheme: https. Also tcp:// and udp://.'),
  gateway: z
    .string()
    .max(64)
    .optional()
    .describe('An edge, which a voter then asks. Default: the node that responds.'),
  from: z
    .string()
    .max(64)
    .optional()
    .describe('The address that connects to nginx. Default: one that is on no list.'),
  method: z
    .string()
    .regex(/^[A-Za-z_-]{1,20}$/, 'must be a method such as POST')
    .optional(),
  headers: z
    .array(z.string().max(8000))
    .max(64)
    .optional()
    .describe('Lines such as "Cookie: beta=1".'),
})

const step = z.strictObject({
  stage: z
    .string()
    .describe('site, form, server, certificate, path, access, servers, or the kind of a rule.'),
  rule: z.strictObject({ kind: z.string(), id: z.string() }).nullable(),
  effect: z
    .enum(['passes', 'may-answer', 'answers'])
    .describe('may-answer: that depends on what only the real request shows.'),
  text: z.string(),
})

const outcome = z.strictObject({
  kind: z
    .enum(['pool', 'directory', 'redirect', 'refused', 'own-server'])
    .describe(
      'pool: also a deployed state machine. directory: also a fixed response that is no error. own-server: one of your own server blocks responds.',
    ),
  status: z.int().nullable().describe("Null: not nginx's choice, or there is no response."),
  location: textOrNull.describe('Of a redirect.'),
  reason: z
    .enum([
      'no-site',
      'no-certificate',
      'ban',
      'maintenance',
      'limit',
      'access-list',
      'authentication',
      'no-path',
      'no-server',
      'bad-request',
    ])
    .nullable()
    .describe('Of a refusal.'),
  text: z.string(),
})

export const explanation = z
  .strictObject({
    method: z.string(),
    url: z.string(),
    from: textOrNull.describe("The visitor's address, as rules see it."),
    gateway: z.string().describe('The node whose nginx and rules were looked at.'),
    site: textOrNull,
    path: textOrNull.describe("The one of the site's paths that covers the request."),
    certificate: textOrNull,
    pool: textOrNull,
    servers: z.array(
      z.strictObject({
        pool: z.string(),
        address: z.string(),
        state: z.string(),
        takesRequests: z.boolean(),
      }),
    ),
    steps: z.array(step).describe('In the order in which the request meets them.'),
    outcome,
  })
  .meta({ id: 'Explanation' })

export type ExplainRequest = Json<typeof explainRequest>
export type Explanation = Json<typeof explanation>
export type ExplainStep = Explanation['steps'][number]
export type Outcome = Explanation['outcome']
