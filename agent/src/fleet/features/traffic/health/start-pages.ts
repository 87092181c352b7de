/**
 * Requests the start page, `/`, from suspected backends and remembers the results. monitor.ts
 * repeats this until the suspicion ends. The traffic log alone is not enough: it shows a failing
 * backend only while visitors come, and cannot tell a backend that hangs from a long poll.
 */

/**
 * Requests `/` from a backend, in the way that nginx would for the backend's site. Resolves to
 * whether the status is acceptable, or to null if the backend cannot be asked. Never rejects.
 */
export type AskStartPage = (pool: string, address: string) => Promise<boolean | null>

export interface Backend {
  readonly pool: string
  readonly address: string
}

/** The maximum number of requests in one round. The least recently asked backends go first. */
const REQUESTS_MAX = 20

export class StartPages {
  readonly #ask: AskStartPage
  /** The results by `POOL ADDRESS`, the oldest first. */
  readonly #results = new Map<string, boolean | null>()

  constructor(ask: AskStartPage) {
    this.#ask = ask
  }

  /**
   * Whether the last request for the backend's start page succeeded. Returns null if no request was
   * made yet, or if none is possible.
   */
  responds(backend: Backend): boolean | null {
    return this.#results.get(keyOf(backend)) ?? null
  }

  /** Requests the start pages of the suspects, and forgets the results of all other backends. */
  async ask(suspects: readonly Backend[]): Promise<void> {
    const suspectsByKey = new Map(suspects.map(backend => [keyOf(backend), backend]))
    for (const key of this.#results.keys()) if (!suspectsByKey.has(key)) this.#results.delete(key)

    const unasked = [...suspectsByKey.keys()].filter(key => !this.#results.has(key))
    const requests = [...unasked, ...this.#results.keys()].slice(0, REQUESTS_MAX).map(async key => {
      const { pool, address } = suspectsByKey.get(key) as Backend
      const result = await this.#ask(pool, address)
      this.#results.delete(key)
      this.#results.set(key, result)
    })
    await Promise.all(requests)
  }
}

function keyOf({ pool, address }: Backend): string {
  return `${pool} ${address}`
}
