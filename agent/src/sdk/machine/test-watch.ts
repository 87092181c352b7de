/** `watch` of `test()`, so that an instance can stand in for `client.machine()`. */
import type { Query } from '../client/encoding.ts'
import type { StreamOptions } from '../client/events.ts'

export interface TestInput extends StreamOptions {
  readonly json?: unknown
  readonly query?: Query
  /** Only a machine with a database reads these two. */
  readonly headers?: Readonly<Record<string, string>>
  readonly idempotencyKey?: string
}

export class TestWatchers {
  readonly #waiting = new Set<() => void>()

  /** Call it after a command. */
  wake(): void {
    for (const wake of this.#waiting) wake()
    this.#waiting.clear()
  }

  /** Yields the result of `read`, and again whenever a command has changed it. */
  async *watch(
    route: string,
    { signal }: StreamOptions,
    read: () => Promise<unknown>,
  ): AsyncGenerator<unknown, void> {
    if (!route.startsWith('GET ') && !route.endsWith('/query'))
      throw new TypeError(`${route} is no query, so it cannot be watched`)
    const onAbort = (): void => this.wake()
    signal?.addEventListener('abort', onAbort)
    try {
      let shown: string | null = null
      while (!signal?.aborted) {
        const woken = new Promise<void>(resolve => this.#waiting.add(resolve))
        const result = await read()
        const text = JSON.stringify(result)
        if (text !== shown) yield result
        shown = text
        await woken
      }
    } finally {
      signal?.removeEventListener('abort', onAbort)
    }
  }
}
