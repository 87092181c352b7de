/**
 * Keeps the latest report of this host's companion, the config sync process that installs the nginx
 * files and reloads nginx. The agent shows the report in `/status` and `/metrics`. A configuration
 * is one state of the configuration keys, the keys of the store that hold the nginx files. It is
 * identified by its log index. A trial push (`canary`) is a configuration that one gateway runs
 * before all others.
 */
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

/**
 * After this long without a report, the companion counts as lost. That is three times the usual
 * interval.
 */
const LOST_MS = 15_000

/** Keeps the latest report of config sync. */
export class ConfigSyncTracker {
  /** Prefix of the configuration keys. */
  readonly prefix: string
  readonly #now: () => number
  #last: { readonly report: ConfigSyncReport; readonly at: number } | null = null
  #runsTrials = false

  /** @param now returns the monotonic time in ms */
  constructor(prefix: string, now: () => number = () => performance.now()) {
    this.prefix = prefix
    this.#now = now
  }

  report(report: ConfigSyncReport): void {
    this.#last = { report, at: this.#now() }
  }

  /** Notes that the companion is new enough to run a trial push. */
  noteTrialSupport(): void {
    this.#runsTrials = true
  }

  status(): ConfigSyncStatus {
    const { prefix } = this
    if (this.#last === null) {
      const nothing = { index: null, tried: null, error: null, warning: null, since: 0 }
      return { prefix, state: 'none', ...nothing, toldMs: null }
    }
    const { report, at } = this.#last
    const toldMs = Math.round(this.#now() - at)
    const state = toldMs > LOST_MS ? 'lost' : report.state
    return { ...report, prefix, state, toldMs, ...(this.#runsTrials && { runsCanaries: true }) }
  }
}
