/**
 * A plain site gets new backends by a reload. This decides for which pools the gateway cannot promise that, so that their sites
 * use the snippets. Switching to them takes one last reload. Pure; all times are in ms.
 */
import type { PoolRoutes } from '../plain-pools.ts'
import type { News } from '../protocol.ts'

/** Reloads are counted for this time. */
const WINDOW_MS = 300_000
/** A pool that has caused so many reloads uses the snippets, until it has not changed for the same time. */
const RELOADS_OF_POOL_MAX = 10
/** With so many for all pools together, that holds for each further pool that changes. */
const RELOADS_MAX = 60
/** Generations of old workers with which a change of backends makes all sites use the snippets, and with which that ends. */
const LINGERING = { begins: 8, ends: 2 }

export interface Circumstances extends Pick<News, 'reload' | 'oldWorkers'> {
  /** false: the snippets need a reload too */
  readonly hasLiveWay: boolean
  /** generations of old workers that still have clients */
  readonly lingering: number
  /** whether old workers take more than half of their bound of memory */
  readonly isMemoryShort: () => boolean
}

export class BackendReloads {
  readonly #routes: PoolRoutes
  #reloads: { readonly at: number; readonly pools: readonly string[] }[] = []
  /** By pool: its route, and when that has changed last. */
  readonly #restless = new Map<string, { readonly route: string; readonly at: number }>()
  #isCrowded = false
  #setting = ''

  constructor(routes: PoolRoutes) {
    this.#routes = routes
  }

  /** Changes with the result of `obstacleOf`. */
  get key(): string {
    return `${this.#setting} ${this.#isCrowded} ${[...this.#restless.keys()]}`
  }

  /** Why the sites of this pool use the snippets; null: they need not. */
  obstacleOf(pool: string): string | null {
    if (this.#setting !== '') return this.#setting
    if (this.#isCrowded) return 'many old workers of nginx still have clients'
    return this.#restless.has(pool)
      ? `the pool ${pool} has changed often in the last minutes`
      : null
  }

  /** @param outdated the pools of plain sites for which nginx has other backends than are stored */
  update(outdated: readonly string[], given: Circumstances, now: number): void {
    const { reload, oldWorkers, hasLiveWay, lingering, isMemoryShort } = given
    this.#setting = ''
    if (oldWorkers === 'wait') this.#setting = 'rules.old_workers is "wait"'
    if (reload === 'manual') this.#setting = 'rules.reload is "manual"'
    this.#reloads = this.#reloads.filter(({ at }) => now - at < WINDOW_MS)
    for (const [pool, last] of this.#restless) {
      if (this.#routeText(pool) !== last.route) this.#noteRestless(pool, now)
      else if (now - last.at >= WINDOW_MS) this.#restless.delete(pool)
    }
    if (this.#isCrowded) this.#isCrowded = lingering > LINGERING.ends || isMemoryShort()
    if (!hasLiveWay || outdated.length === 0) return
    this.#isCrowded ||= lingering >= LINGERING.begins || isMemoryShort()
    for (const pool of outdated.filter(each => this.#hasUsedUp(each))) this.#noteRestless(pool, now)
  }

  /** nginx has been reloaded for these pools. */
  noteReload(pools: readonly string[], now: number): void {
    if (pools.length > 0) this.#reloads.push({ at: now, pools })
  }

  /** The pools of the last reload, if that was less than `ms` ago. */
  reloadedWithin(ms: number, now: number): readonly string[] {
    const last = this.#reloads.at(-1)
    return last !== undefined && now - last.at < ms ? last.pools : []
  }

  #hasUsedUp(pool: string): boolean {
    const own = this.#reloads.filter(({ pools }) => pools.includes(pool))
    return own.length >= RELOADS_OF_POOL_MAX || this.#reloads.length >= RELOADS_MAX
  }

  #noteRestless(pool: string, at: number): void {
    this.#restless.set(pool, { route: this.#routeText(pool), at })
  }

  #routeText(pool: string): string {
    return JSON.stringify(this.#routes.of(pool))
  }
}
