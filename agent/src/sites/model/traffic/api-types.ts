/**
 * The JSON of `/v1/traffic`: the requests of visitors, summed over the fleet. Those of the store's clients are in `/v1/fleet`.
 * Imports nothing of Node, so that the page can use it. Points in time are Unix ms, durations are seconds.
 */
import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'

/** `?by=site&range=1h` */
export const TRAFFIC_PATH = '/v1/traffic'
/** `?site=NAME&range=1h`; or `pool=`, `server=`, `gateway=`, `group=`, which narrow each other. Without any: all traffic. */
export const TRAFFIC_DETAIL_PATH = '/v1/traffic/detail'

export const DIMENSIONS = ['site', 'pool', 'server', 'gateway'] as const
/** What can get a row. A group's row sums up its gateways. */
export const BREAKDOWNS = [...DIMENSIONS, 'group'] as const
export const RANGES = ['1m', '5m', '1h', '24h', '7d'] as const
export const HEALTH = ['ok', 'degraded', 'failing', 'off', 'unknown'] as const

const seconds = z.number().nullable()

const figures = z
  .object({
    requests: z.number(),
    rate: z.number().describe('Requests a second: the mean of the part of the range with counts.'),
    statuses: z.object({
      '1xx': z.number(),
      '2xx': z.number(),
      '3xx': z.number(),
      '4xx': z.number(),
      '5xx': z.number(),
    }),
    errors: z
      .number()
      .describe('Responses that broke off, or with 5xx, except those of rules and of maintenance.'),
    refused: z.number().describe('Requests that a rule has refused.'),
    failedAttempts: z.number().describe('Of pools and backends: attempts without a response.'),
    bytesIn: z.number(),
    bytesOut: z.number(),
    p50: seconds.describe('Seconds; null without requests.'),
    p95: seconds,
    p99: seconds,
  })
  .meta({ id: 'TrafficFigures' })

const rates = z.array(z.number().nullable()).describe('A second, in each step; null: not counted.')
const times = z.array(seconds).describe('Seconds; null in a step without requests.')

const row = figures
  .extend({
    name: z.string().describe('(other) sums up what exceeds the limits.'),
    pool: z.string().optional().describe('Of a backend, which has a row for each of its pools.'),
    health: z
      .enum(HEALTH)
      .describe('Now, whatever the range. off: by intent, such as maintenance or a drain.'),
    cause: z.string().describe('Why it is not ok; else empty.'),
  })
  .meta({ id: 'TrafficRow' })

const rowWithCurve = row
  .extend({ curve: z.object({ requests: rates, errors: rates }) })
  .meta({ id: 'TrafficRowWithCurve' })

const frame = {
  now: z.number().describe('Unix ms by the clock of this agent.'),
  range: z.enum(RANGES),
  from: z.number().describe('When the first step of each curve began.'),
  stepMs: z.number(),
  total: figures,
  missing: z
    .array(z.object({ node: z.string(), reason: z.string() }))
    .describe(
      'The gateways of which these figures lack some or all requests. Edges with the same reason share an entry.',
    ),
}

export const trafficOverview = z
  .object({
    ...frame,
    by: z.enum(BREAKDOWNS),
    rows: z
      .array(rowWithCurve)
      .describe('The busiest first; also those without requests. A curve has about 30 steps.'),
  })
  .meta({ id: 'TrafficOverview' })

const busiest = z
  .array(z.object({ name: z.string(), requests: z.number() }))
  .describe("The busiest first; the counts are lower bounds. Names are visitors' text.")

export const trafficDetail = z
  .object({
    ...frame,
    curves: z.object({
      requests: rates,
      '2xx': rates,
      '3xx': rates,
      '4xx': rates,
      '5xx': rates,
      errors: rates,
      refused: rates,
      bytesIn: rates,
      bytesOut: rates,
      p50: times,
      p95: times,
      p99: times,
    }),
    sites: z.array(row),
    pools: z.array(row),
    servers: z.array(row),
    gateways: z
      .array(row)
      .describe('All members, and up to 50 edges: those in trouble, then the busiest.'),
    groups: z.array(row).describe('A gateway counts in each of its groups.'),
    canaries: z
      .array(z.object({ percent: z.number().nullable(), stable: row, canary: row }))
      .describe('Each of these pools that has a canary, beside it.'),
    refusals: z
      .array(z.object({ rule: z.string().describe('Such as limit/login.'), requests: z.number() }))
      .describe('Like paths and addresses: of sites and gateways; empty for a pool or a backend.'),
    paths: busiest,
    addresses: busiest,
  })
  .meta({ id: 'TrafficDetail' })

export type Dimension = (typeof DIMENSIONS)[number]
export type Breakdown = (typeof BREAKDOWNS)[number]
export type Range = (typeof RANGES)[number]
export type Health = (typeof HEALTH)[number]
export type TrafficFigures = Json<typeof figures>
export type TrafficRow = Json<typeof row>
export type TrafficOverview = Json<typeof trafficOverview>
export type TrafficDetail = Json<typeof trafficDetail>
