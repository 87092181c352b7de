/**
 * Limits the number and the memory of old nginx workers. After a reload, the old workers keep running until their
 * clients disconnect, so frequent reloads make them pile up. Config sync calls `obstacle` before a reload, and `retire`
 * after it.
 *
 * The setting `rules.old_workers` chooses the method. With `wait`, reloads are delayed until enough old workers have
 * exited. With `retire`, the old workers that exceed the limits (the surplus) are ended. The same setting applies to
 * the compiler, the other process that reloads nginx.
 */

import { LINGERING_MAX, type NginxControl } from '../../../nginx/nginx-control.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { OldWorkers, type Surplus } from '../../compiler/process/old-workers.ts'

/** With `wait`, nginx is not reloaded while this many old workers still have clients. */
const DRAINING_MAX = 16

export interface OldWorkerLimiterOptions {
  readonly nginx: Pick<NginxControl, 'masterPid' | 'drainingWorkers' | 'workers'>
  readonly settings: Pick<Config['rules'], 'oldWorkers' | 'oldWorkersMb'>
  /** Returns the monotonic time in ms. */
  readonly now: () => number
}

export class OldWorkerLimiter {
  readonly #options: OldWorkerLimiterOptions
  readonly #oldWorkers: OldWorkers
  /**
   * The surplus that the last `obstacle` call found, and the workers that accepted new connections
   * at that time.
   */
  #pendingRetirement: { readonly surplus: Surplus; readonly serving: readonly number[] } | null =
    null

  constructor(options: OldWorkerLimiterOptions, oldWorkers = new OldWorkers()) {
    this.#options = options
    this.#oldWorkers = oldWorkers
  }

  /**
   * Returns why nginx must not be reloaded yet, or null if it may. If the setting is `retire`, a
   * reload is delayed by a few seconds at most.
   */
  obstacle(): string | null {
    const { nginx, settings, now } = this.#options
    if (settings.oldWorkers === 'wait') {
      // The count is 0 while the old workers come from at most `LINGERING_MAX` reloads, because the
      // compiler's own reloads may leave that many behind.
      const draining = nginx.drainingWorkers(LINGERING_MAX)
      return draining < DRAINING_MAX
        ? null
        : `${draining} old workers still have clients; restart nginx to end them now, and set rules.old_workers to "retire", or worker_shutdown_timeout in nginx.conf, to limit how long they stay`
    }

    this.#oldWorkers.update(this.#pids(true), now())
    const master = nginx.masterPid()
    // `oldWorkersMb` limits the total memory of the old workers. The surplus workers must not be ended before the time
    // `retirableAt`.
    const surplus =
      master === null ? null : this.#oldWorkers.surplus(master, settings.oldWorkersMb, now())
    const isEarly = surplus !== null && now() < surplus.retirableAt
    this.#pendingRetirement = surplus && !isEarly ? { surplus, serving: this.#pids(false) } : null
    return isEarly ? 'old workers get a few seconds to finish their requests' : null
  }

  /**
   * Ends surplus old workers after keys were applied, but only if nginx was reloaded.
   * @returns a line for the log, or null if no worker was ended
   */
  retire(): string | null {
    const { nginx, now } = this.#options
    const pending = this.#pendingRetirement
    this.#pendingRetirement = null
    const master = nginx.masterPid()
    if (pending === null || master === null) return null

    // A new pid among the workers that accept connections proves that nginx was reloaded.
    const isReloaded = this.#pids(false).some(pid => !pending.serving.includes(pid))
    return isReloaded ? this.#oldWorkers.retire(master, pending.surplus, now()) : null
  }

  /**
   * Returns the pids of the old, draining workers if `areOld` is true, and otherwise the pids of
   * the workers that accept connections.
   */
  #pids(areOld: boolean): number[] {
    const workers = this.#options.nginx.workers()
    return workers.filter(({ isDraining }) => isDraining === areOld).map(({ pid }) => pid)
  }
}
