/**
 * Keeps the latest report of this host's companion, the config sync process that installs the nginx
 * files and reloads nginx. The agent shows the report in `/status` and `/metrics`. A configuration
 * is one state of the configuration keys, the keys of the store that hold the nginx files. It is
 * identified by its log index. A trial push (`canary`) is a configuration that one gateway runs
 * before all others.
 */
import type { ConfigSyncReport, ConfigSyncStatus } from '../../types/gateways/config-sync-status.ts'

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

  /** Notes that the companion has fetched its files, and so would get a trial push. */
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
