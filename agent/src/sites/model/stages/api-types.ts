/** The JSON of `/v1/rollouts`, for the agent, the command line and the page. Times are Unix ms. */
import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'

export const ROLLOUTS_PATH = '/v1/rollouts'
export const PROMOTE_PATH = `${ROLLOUTS_PATH}/promote`
export const ABORT_PATH = `${ROLLOUTS_PATH}/abort`
export const DEFAULT_PATH = `${ROLLOUTS_PATH}/default`

/** Long enough to see a server that fails after a minute. */
export const STAGE_SECONDS = 90
export const PROBES_MAX = 16

/** What is compared. `missing`: responses with 4xx that no rule gave. `rate`: fewer requests. */
export const SIGNALS = ['errors', 'refusals', 'redirects', 'missing', 'latency', 'rate'] as const

const count = z.int().min(0)
const names = z.array(z.string())
const seconds = z.number().positive().max(3_600)

export const probeUrl = z.url({
  protocol: /^https?$/,
  error: 'must be an http:// or https:// URL',
})

/** What a write asks for. */
export const staging = z.strictObject({
  staged: z.boolean().optional().describe("Default: the cluster's."),
  seconds: seconds
    .optional()
    .describe("For how long each stage is watched. Default: the cluster's."),
  first: z.string().max(200).optional().describe('The gateway of the first stage.'),
  probes: z.array(probeUrl.max(500)).max(PROBES_MAX).optional(),
  expect: z.array(z.enum(SIGNALS)).max(20).optional().describe('Differences that are intended.'),
})

export const stagingDefault = z
  .strictObject({
    staged: z.boolean().describe('Whether changes go out in stages unless they say otherwise.'),
    seconds: seconds.describe('For how long each stage is watched.'),
  })
  .meta({ id: 'StagingDefault' })

const figures = z.strictObject({
  gateways: count,
  requests: count,
  errors: count,
  refusals: count,
  redirects: count,
  missing: count.describe('Responses with 4xx that no rule gave.'),
  p95: z.number().nullable().describe('Seconds; null without requests.'),
})

const progress = z
  .strictObject({
    watchedSeconds: z.number().describe('Of this stage, by the present leader.'),
    note: z.string().describe('What the leader waits for, in one sentence.'),
    changed: figures.describe('The affected traffic at the gateways that have the change.'),
    unchanged: figures.describe('The same at those with which they are compared.'),
  })
  .meta({ id: 'RolloutProgress' })

export const rollout = z
  .strictObject({
    id: count.describe('Counts from 1.'),
    of: z.enum(['rules', 'files']).describe('files: a trial push of config sync.'),
    state: z
      .enum(['running', 'waiting', 'completed', 'withdrawn'])
      .describe('waiting: it has too little traffic, and goes on with more, or by a person.'),
    summary: z.string().describe('What it changes, in one line.'),
    author: z.string(),
    startedAt: count,
    endedAt: count.nullable(),
    sites: names.nullable().describe('Whose traffic is compared; null: that of all.'),
    pools: names.nullable(),
    group: z.string().optional().describe('The change is limited to this group.'),
    needsReload: z.boolean().optional().describe('A gateway runs it only after a reload.'),
    stages: z.array(count).describe('How many gateways have the change in each; the last is all.'),
    stage: count.describe('The present one, or the last that it has reached. Counts from 1.'),
    gateways: names.describe('The gateways that have had the change before it was stored.'),
    seconds,
    probes: names,
    expect: z.array(z.enum(SIGNALS)),
    reason: z.string().describe('Why it waits, or has ended as it has; may be empty.'),
    endedBy: z.string().nullable().describe('The person who has ended it; null: the leader.'),
  })
  .meta({ id: 'Rollout' })

export const rolloutList = z.strictObject({
  default: stagingDefault,
  rollouts: z
    .array(rollout.extend({ progress: progress.nullable().describe('Null after its end.') }))
    .describe('The newest first.'),
})

export const abortRequest = z.strictObject({
  id: count.optional().describe('Default: the one that runs.'),
})

export const promoteRequest = abortRequest.extend({
  all: z.boolean().optional().describe('To all gateways, instead of the next stage.'),
  stage: count
    .optional()
    .describe('Only from this stage. A repeated request then changes nothing.'),
})

export type Signal = (typeof SIGNALS)[number]
export type Staging = Json<typeof staging>
export type StagingDefault = Json<typeof stagingDefault>
export type Figures = Json<typeof figures>
export type Progress = Json<typeof progress>
export type Rollout = Json<typeof rollout>
export type RolloutList = Json<typeof rolloutList>
export type PromoteRequest = Json<typeof promoteRequest>

export function isUnderWay({ state }: Pick<Rollout, 'state'>): boolean {
  return state === 'running' || state === 'waiting'
}
