/** The companion's reloads leave old workers too. It bounds them as the compiler does, by the same settings. */
import { OldWorkers, type Surplus } from '../../../compiler/process/old-workers.ts'
import type { Config } from '../../../config/config.ts'
import { LINGERING_MAX, type NginxControl } from '../../../nginx/nginx-control.ts'

/** With `wait`, no reload while this many old workers still have clients. */
const DRAINING_MAX = 16

export interface WorkerBoundOptions {
  readonly nginx: Pick<NginxControl, 'masterPid' | 'drainingWorkers' | 'workers'>
  readonly settings: Pick<Config['rules'], 'oldWorkers' | 'oldWorkersMb'>
  /** monotonic, in ms */
  readonly now: () => number
}

export class WorkerBound {
  readonly #options: WorkerBoundOptions
  readonly #oldWorkers: OldWorkers
  /** As of the last `obstacle`, with the workers that then took new connections. */
  #due: { readonly surplus: Surplus; readonly serving: readonly number[] } | null = null

  constructor(options: WorkerBoundOptions, oldWorkers = new OldWorkers()) {
    this.#options = options
    this.#oldWorkers = oldWorkers
  }

  /** Why nginx must not be reloaded yet; null: it may. With `retire`, that lasts a few seconds at most. */
  obstacle(): string | null {
    const { nginx, settings, now } = this.#options
    if (settings.oldWorkers === 'wait') {
      const draining = nginx.drainingWorkers(LINGERING_MAX)
      return draining < DRAINING_MAX
        ? null
        : `${draining} old workers still have clients; restart nginx to end them now, and set rules.old_workers to "retire", or worker_shutdown_timeout in nginx.conf, to limit how long they stay`
    }
    this.#oldWorkers.update(this.#pids(true), now())
    const master = nginx.masterPid()
    const surplus =
      master === null ? null : this.#oldWorkers.surplus(master, settings.oldWorkersMb, now())
    const isEarly = surplus !== null && now() < surplus.retirableAt
    this.#due = surplus && !isEarly ? { surplus, serving: this.#pids(false) } : null
    return isEarly ? 'old workers get a few seconds to finish their requests' : null
  }

  /** After keys were applied. Ends no worker unless nginx was reloaded. @returns a line for the log; null: none was ended */
  retire(): string | null {
    const { nginx, now } = this.#options
    const due = this.#due
    this.#due = null
    const master = nginx.masterPid()
    if (due === null || master === null) return null
    const isReloaded = this.#pids(false).some(pid => !due.serving.includes(pid))
    return isReloaded ? this.#oldWorkers.retire(master, due.surplus, now()) : null
  }

  #pids(areOld: boolean): number[] {
    const workers = this.#options.nginx.workers()
    return workers.filter(({ isDraining }) => isDraining === areOld).map(({ pid }) => pid)
  }
}
