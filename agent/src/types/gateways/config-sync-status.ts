/** The field `structure` of `/status`: which configuration of config sync the nginx of one gateway runs. */
import { z } from 'zod'

/**
 * The states that the companion reports:
 * - `starting`: nothing is known yet
 * - `pending`: there is a newer configuration, which was not tried yet
 * - `ok`: nginx runs the newest configuration
 * - `stopped`: the newest configuration is valid and installed, but nginx is not running
 * - `rejected`: the newest configuration is invalid
 * - `blocked`: the newest configuration could not be tried, for a reason other than its content
 */
export const REPORTED_STATES = [
  'starting',
  'pending',
  'ok',
  'stopped',
  'rejected',
  'blocked',
] as const

/**
 * The states that the agent shows: the reported states, `none` (no report since this agent started)
 * and `lost` (the reports have stopped).
 */
export const CONFIG_SYNC_STATES = [...REPORTED_STATES, 'none', 'lost'] as const

const index = z.int().min(0)
/**
 * The maximum length of an error or warning. Longer output of nginx is cut off, because its first lines are enough to
 * find the error.
 */
export const MESSAGE_CHARS_MAX = 2_000

/** The body of `PUT /v1/cluster/structure`. */
export const configSyncReport = z.strictObject({
  state: z.enum(REPORTED_STATES),
  index: index.nullable().describe('Log index of the configuration that nginx runs, if any.'),
  tried: index.nullable().describe('Log index of the newest configuration that was tried.'),
  error: z
    .string()
    .max(MESSAGE_CHARS_MAX)
    .nullable()
    .describe('Why nginx does not run the configuration of `tried`.'),
  warning: z
    .string()
    .max(MESSAGE_CHARS_MAX)
    .nullable()
    .describe("nginx's warnings about the configuration that it runs."),
  since: index.describe('When this state began, Unix ms.'),
})

export type ConfigSyncReport = z.infer<typeof configSyncReport>

export const configSyncStatus = configSyncReport
  .extend({
    prefix: z.string().describe('Prefix of the configuration keys.'),
    state: z.enum(CONFIG_SYNC_STATES),
    toldMs: index
      .nullable()
      .describe('Age of the last report in ms; null before the first report.'),
    runsCanaries: z.literal(true).exactOptional().describe('The companion can run a trial push.'),
  })
  .meta({
    id: 'ConfigSyncStatus',
    description: 'Which version of the configuration keys nginx runs.',
  })

export type ConfigSyncStatus = z.infer<typeof configSyncStatus>
