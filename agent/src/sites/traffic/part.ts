/**
 * Defines a *part*: one gateway's contribution to a traffic query, with its own counts and
 * problems. The member that answers `top` fetches each other member's part from `GET
 * /v1/traffic/self`, and replies.ts adds the parts up. In a part, `curve` has the counters for each
 * time step, `rows` has the totals of each site, pool or backend, and `notes` has rankings such as
 * the busiest paths.
 *
 * `sums` is an array of request counters (sums.ts). A row's field `of` says whether the row is
 * about a site, a pool, a backend or a gateway.
 */

import { z } from 'zod'
import { namesText } from '../../lib/pure/format.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import type { Gathered, Silence } from '../../platform/gather/topic.ts'
import { serving } from '../../types/gateways/serving-status.ts'
import type { Health, TrafficOverview, TrafficRow } from '../model/traffic/api-types.ts'
import { DIMENSIONS } from '../model/traffic/api-types.ts'
import type { Row } from './last-week/types.ts'
import { countOf, totalOf } from './sums.ts'
import type { Query } from './view.ts'

export const PART_PATH = '/v1/traffic/self'

/**
 * The schema of an array of counters. It checks the array in one loop, because a part has up to a million numbers, and
 * a zod schema for each number would be too slow.
 */
const numbers = z
  .unknown()
  .refine(value => Array.isArray(value) && value.length <= 400 && value.every(Number.isFinite))
  .meta({ type: 'array', items: { type: 'number' } }) as z.ZodType<number[]>
const ranking = z.array(z.tuple([z.string(), z.number()]))

/** The schema of a `Row`. The responses of edges have tighter limits than those of members. */
export function rowSchema(text: z.ZodString, sums: z.ZodType<number[]>) {
  const series = { of: z.enum(DIMENSIONS), name: text, server: text }
  return z.object({ ...series, sums, requests: sums, errors: sums })
}

export const gatewayPartSchema = z.object({
  // These are the fields of `serving` in `/status`: the state of nginx, and the gateway's problems.
  ...serving.shape,
  node: z.string(),
  hasNginx: z.boolean(),
  uncounted: z
    .string()
    .nullable()
    .describe('Why the gateway counts no requests now; null if it counts them.'),
  failingServers: z.array(z.object({ pool: z.string(), address: z.string(), cause: z.string() })),
  age: z
    .number()
    .nullable()
    .describe('How many seconds back the counts reach; null if there are none.'),
  lostSeconds: z.number(),
  curve: z.array(numbers),
  rows: z.array(rowSchema(z.string(), numbers)),
  notes: z.object({ refusals: ranking, paths: ranking, addresses: ranking }),
})

export type GatewayPart = Json<typeof gatewayPartSchema>

/**
 * Returns the row with the totals of the part's gateway. Returns null if the gateway cannot count
 * its requests and has no earlier counts. A row of zeros would wrongly say that it had no requests.
 */
export function gatewayRowOf({ node, curve, uncounted, age }: GatewayPart): Row | null {
  if (uncounted !== null && age === null) return null
  const requests = curve.map(sums => countOf(sums, 'requests'))
  const errors = curve.map(sums => countOf(sums, 'errors'))
  return { of: 'gateway', name: node, server: '', sums: totalOf(curve), requests, errors }
}

/** Returns why some of the gateway's requests may be missing, or null if none are. */
export function missingDataReason({ uncounted, lostSeconds }: GatewayPart): string | null {
  if (uncounted !== null) return `it counts no requests: ${uncounted}`
  return lostSeconds > 0 ? `${lostSeconds} s of its requests may be missing` : null
}

/**
 * Encodes a query as `range=1h&site=shop.example`. Undefined fields are left out. `scopes` lists
 * the sites and pools to which the caller's token is limited, or is null.
 */
export function toQueryString({ scopes, ...rest }: Pick<Query, 'scopes'>): string {
  const fields = Object.entries({ ...rest, scopes: scopes?.join(' ') })
  return fields
    .filter((field): field is [string, string] => field[1] !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(value)}`)
    .join('&')
}

/** Lists the gateways that have not responded, each with the reason. */
export function silentGateways({
  responses,
  isCutOff,
}: Gathered<unknown>): TrafficOverview['missing'] {
  const silent = responses.flatMap(({ nodes, silence }) =>
    silence === null ? [] : { node: namesText(nodes), reason: silenceText(silence) },
  )
  if (isCutOff)
    silent.push({ node: 'all other gateways', reason: 'this edge does not reach a leader' })
  return silent
}

function silenceText({ reason, status, detail }: Silence): string {
  if (reason === 'edge-offline') return 'off, cut off from the core, or too slow'
  if (reason === 'agent-too-old') return detail
  if (reason !== 'agent-error') return `its agent does not answer: ${detail}`
  return status === null ? detail : `it answers ${status}: ${detail}`
}

/** The value of the column `health`, with its cause. The cause is empty if the health is `ok`. */
export type Verdict = Pick<TrafficRow, 'health' | 'cause'>

export const OK: Verdict = { health: 'ok', cause: '' }
export const healthVerdict = (health: Health, cause: string): Verdict => ({ health, cause })

/** A gateway is `failing` if its nginx is down, and `degraded` if it does not serve some site. */
export function gatewayVerdict(gateway: GatewayPart): Verdict {
  if (!gateway.hasNginx) return healthVerdict('off', 'it has no nginx')
  const find = (alert: string) => gateway.problems.find(problem => problem.alert === alert)
  const down = find('RaftNginxNginxDown')
  const notServed = find('RaftNginxSiteNotServed')
  if (down !== undefined) return healthVerdict('failing', down.detail)
  if (notServed !== undefined) return healthVerdict('degraded', notServed.detail)
  return gateway.nginx === 'up'
    ? OK
    : healthVerdict('unknown', 'its agent does not reach its nginx')
}
