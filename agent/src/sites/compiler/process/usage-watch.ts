/** Looks now and then at what nginx's workers have open. Only root may, so the compiler does it for its agent. */

import { usageOf } from '../../../nginx/worker-usage.ts'
import type { WorkerUsage } from '../../../types/gateways/capacity-schema.ts'

const EVERY_MS = 5_000
/** A gateway with very many connections is looked at less often, so that this takes at most 1 % of a core. */
const REST_FACTOR = 100
const REST_MS_MAX = 60_000

export class UsageWatch {
  /** undefined: unknown */
  usage: WorkerUsage | undefined
  #dueAt = 0
  #loadedAt: number | null = null

  /**
   * Returns at once.
   * @param master process id; null: there is nothing to look at
   * @param loadedAt changes with each reload, after which the workers are others
   */
  look(master: number | null, loadedAt: number | null): void {
    if (master === null || loadedAt !== this.#loadedAt) this.usage = undefined
    this.#loadedAt = loadedAt
    if (master !== null && performance.now() >= this.#dueAt) void this.#measure(master)
  }

  async #measure(master: number): Promise<void> {
    const before = process.cpuUsage()
    this.#dueAt = Number.POSITIVE_INFINITY
    const loadedAt = this.#loadedAt
    const usage = await usageOf(master).catch(() => null)
    if (loadedAt === this.#loadedAt) this.usage = usage ?? undefined
    const { user, system } = process.cpuUsage(before)
    const restMs = (REST_FACTOR * (user + system)) / 1_000
    this.#dueAt = performance.now() + Math.min(REST_MS_MAX, Math.max(EVERY_MS, restMs))
  }
}
