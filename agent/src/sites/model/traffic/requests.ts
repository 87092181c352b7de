/** The JSON of `/v1/traffic/requests`: the recent requests of one site. The page imports only its types. */
import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'

/** `?site=NAME&status=5xx` */
export const REQUESTS_PATH = '/v1/traffic/requests'

export const REQUESTS_DEFAULT = 50
/** In one response. */
export const REQUESTS_MAX = 500
export const FAILING_PATHS_MAX = 20
/** Of each text in a request or in a filter. */
export const TEXT_CHARS_MAX = 300

/** A list such as `5xx,404`. `errors` and `refused` are what `top` counts so. */
export const STATUS_FILTER = /^(?:(?:[1-5](?:xx|\d\d)|errors|refused)(?:,(?!$)|$)){1,20}$/
export const STATUS_FILTER_HINT =
  'must be a list of statuses such as 502, classes such as 5xx, "errors" or "refused"'

const text = z.string().max(TEXT_CHARS_MAX)
const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER)

const loggedRequest = z
  .object({
    id: text.describe('Unique on its gateway.'),
    time: z
      .number()
      .min(0)
      .max(1e13)
      .describe('When it ended: Unix ms by the clock of its gateway.'),
    gateway: text,
    client: text.describe("The visitor's address."),
    method: text.describe('Empty if unknown.'),
    name: text.describe("The host that was asked for; empty if unknown. A visitor's text."),
    path: text.describe("Without the query, and cut to 128 bytes. A visitor's text."),
    status: z.int().min(0).max(999),
    isError: z.boolean().describe('It broke off, or has a 5xx that no rule gave.'),
    isRefused: z.boolean(),
    duration: amount.describe('Seconds, until the end of the response.'),
    bytes: amount.describe('Of the response, with its header.'),
    backend: text
      .nullable()
      .describe('The last one tried; null: none, or the token may not see it.'),
    backendStatus: z.int().min(0).max(999).nullable().describe('Null: it has sent no header.'),
    cause: text.describe('For people; the wording may change. Empty if nothing went wrong.'),
  })
  .meta({ id: 'LoggedRequest' })

/** What one gateway, or a branch of edges, knows. */
export const requestsPart = z.object({
  isKnown: z.boolean().describe('It is a site, or a server block of this name has had requests.'),
  requests: z.array(loggedRequest).max(REQUESTS_MAX).describe('The newest, in the order of time.'),
  hasMore: z.boolean().describe('The limit has left out older ones.'),
  failingPaths: z
    .array(z.object({ path: text, errors: amount }))
    .max(FAILING_PATHS_MAX)
    .describe(
      'The paths with the most errors in the last hour, whatever the filters. Lower bounds.',
    ),
  missing: z
    .array(z.object({ node: text, reason: text }))
    .describe(
      'The gateways whose requests are missing. Edges with the same reason share an entry.',
    ),
})

export const siteRequests = requestsPart
  .extend({ site: z.string().describe('Its first name.') })
  .meta({ id: 'SiteRequests' })

export type LoggedRequest = Json<typeof loggedRequest>
export type RequestsPart = Json<typeof requestsPart>
export type SiteRequests = Json<typeof siteRequests>
