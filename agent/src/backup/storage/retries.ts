/**
 * Repeats requests to the storage of backups after transient errors, with exponential backoff. The
 * directory storage and the S3 storage both use it.
 *
 * The S3 SDK's own retries got past 6 of 14 kinds of transient faults of a mock, and these past all. The SDK gives up on a
 * download that breaks off, a load balancer's page with status 200, 408, BadDigest, IncompleteBody and OperationAborted.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { pauseAfter } from '../../lib/pure/backoff.ts'
import { StorageError } from './storage.ts'

/** How long one request is repeated, from its first failure. */
export const RETRY_FOR_MS = {
  /**
   * The time for testing a new backup location. `backups set` has only a few seconds for all of its
   * test requests.
   */
  probe: 1_500,
  /**
   * The time for the leader's routine work, such as uploading the log. After a failure, the leader
   * reports a problem and starts that work again.
   */
  short: 5_000,
  /** The time for full backups and restores, where a failure would discard much work. */
  long: 60_000,
} as const

const ATTEMPTS_MIN = 3
const PAUSES = { firstMs: 100, maxMs: 5_000 }

/** Counts the consecutive failures of one request, and pauses between attempts. */
class Backoff {
  readonly #retryForMs: number
  #failures = 0
  #firstFailedAt = 0

  constructor(retryForMs: number) {
    this.#retryForMs = retryForMs
  }

  reset(): void {
    this.#failures = 0
  }

  /** Resolves when the next attempt is due. @throws the error, if there is no next attempt */
  async pauseAfter(error: unknown): Promise<void> {
    if (!(error instanceof StorageError) || !error.isTransient) throw error
    if (this.#failures === 0) this.#firstFailedAt = performance.now()
    const pauseMs = pauseAfter(++this.#failures, PAUSES)
    const elapsedMs = performance.now() - this.#firstFailedAt
    const isTimeUp = elapsedMs + pauseMs > Math.min(this.#retryForMs, error.retryForMs)
    if (isTimeUp && this.#failures >= ATTEMPTS_MIN) throw error
    await sleep(pauseMs)
  }
}

export async function withRetries<Result>(
  retryForMs: number,
  request: () => Promise<Result>,
): Promise<Result> {
  const backoff = new Backoff(retryForMs)
  for (;;) {
    try {
      return await request()
    } catch (error) {
      await backoff.pauseAfter(error)
    }
  }
}

/** Yields the bytes of a file. A download that breaks off continues at the first missing byte. */
export async function* withResumption(
  retryForMs: number,
  readFrom: (offset: number) => AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const backoff = new Backoff(retryForMs)
  let offset = 0
  for (;;) {
    try {
      for await (const chunk of readFrom(offset)) {
        offset += chunk.length
        backoff.reset()
        yield chunk
      }
      return
    } catch (error) {
      await backoff.pauseAfter(error)
    }
  }
}
