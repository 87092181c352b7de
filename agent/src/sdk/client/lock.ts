/**
 * Locks. Each has a session of its own, which the cluster ends no earlier than twice its TTL after the last renewal. The holder
 * gives the lock up one TTL after it *sent* the last renewal that succeeded, so it has another TTL to stop its work.
 */
import { keyPath, toBytes, type Value } from './encoding.ts'
import { ClientError, expectSuccess } from './errors.ts'
import { entriesOf, type Operation, writtenOf } from './keys.ts'
import { bodyOf, type Requests } from './requests.ts'
import { Deadline, pause } from './timers.ts'

export interface LockOptions {
  /** ends the wait for the lock; it has no effect once the lock is held */
  readonly signal?: AbortSignal | undefined
  /** 10 s to 24 h, default 15 s. The lock of a holder that died is free after twice this time. */
  readonly ttlMs?: number | undefined
  /** stored in the key, for example the holder's name */
  readonly value?: Value | undefined
}

/**
 * A lock that this client holds, and renews until `release`.
 * @example
 * const lock = await store.lock('locks/invoices')
 * try {
 *   const sent = await store.txn([lock.guard, { verb: 'set', key: 'invoices', value: 'sent' }])
 *   console.log(sent.ok) // true
 * } finally {
 *   await lock.release()
 * }
 */
export interface Lock {
  /** The fencing token: every later holder has a greater one. */
  readonly token: number
  /** Aborts when the lock is released, or with the code `LOCK_LOST` when it may be lost. */
  readonly signal: AbortSignal
  /** A transaction with this operation takes effect only while the lock is held. */
  readonly guard: Operation
  /** Never rejects: if the cluster cannot be reached, the lock expires. */
  release(): Promise<void>
}

const TTL_MS = 15_000
/** of a blocking query */
const WAIT_MS = 20_000
const RETRY_MS = 250

export async function acquireLock(
  requests: Requests,
  key: string,
  options: LockOptions,
): Promise<Lock> {
  const { signal, ttlMs = TTL_MS, value = '' } = options
  if (!(ttlMs >= 10_000 && ttlMs <= 86_400_000)) {
    throw new TypeError(`ttlMs must be from 10000 (10 s) to 86400000 (24 h), not ${ttlMs}`)
  }
  const body = toBytes(value)
  for (;;) {
    const session = new LockSession(requests, key, ttlMs)
    const cancel = (): void => session.life.end(signal?.reason)
    signal?.throwIfAborted()
    signal?.addEventListener('abort', cancel)
    try {
      return await session.acquire(body)
    } catch (error) {
      session.life.end(error)
      // A session that ends while it waits has held nothing: wait on with a new one.
      if (!(error instanceof ClientError && error.code === 'LOCK_LOST')) throw error
    } finally {
      signal?.removeEventListener('abort', cancel)
    }
  }
}

class LockSession {
  /** Ending it stops all requests of the session, and destroys the session. */
  readonly life = new Deadline()
  readonly #requests: Requests
  readonly #key: string
  readonly #path: string
  readonly #ttlMs: number
  #id = ''
  #destroyed: Promise<unknown> | undefined

  constructor(requests: Requests, key: string, ttlMs: number) {
    this.#requests = requests
    this.#key = key
    this.#path = keyPath(key)
    this.#ttlMs = ttlMs
  }

  async acquire(body: Uint8Array): Promise<Lock> {
    const { signal } = this.life
    await this.#create()
    for (;;) {
      const request = { ...this.#whileAlive(), query: { acquire: this.#id }, body }
      const answer = await this.#requests.send('PUT', this.#path, request)
      if (String(bodyOf(answer)).startsWith('invalid session'))
        throw this.#lost('its session has ended')
      const written = writtenOf(answer)
      signal.throwIfAborted()
      if (written !== null) return this.#hold(written.modifyIndex)
      const hasWaited = await this.#waitWhile(holder => holder !== null)
      // The key is free but was refused: it may be in the lock delay of another program's session.
      if (!hasWaited) await pause(RETRY_MS, signal)
    }
  }

  async #create(): Promise<void> {
    const { signal } = this.life
    const json = { TTL: `${Math.ceil(this.#ttlMs)}ms`, LockDelay: '0s' }
    const sentAt = performance.now()
    const answer = await this.#requests.send('PUT', '/v1/session/create', { json, signal })
    this.#id = bodyOf<{ ID: string }>(expectSuccess(answer)).ID
    signal.addEventListener('abort', () => {
      this.#destroyed = this.#requests
        .send('PUT', `/v1/session/destroy/${this.#id}`, {})
        .catch(() => {})
    })
    this.#renew(sentAt).catch((error: Error) => this.life.end(this.#lost(error.message)))
  }

  /** Rejects when the session is over. */
  async #renew(createdAt: number): Promise<never> {
    for (let sentAt = createdAt; ;) {
      const ageMs = performance.now() - sentAt
      this.life.set(this.#ttlMs - ageMs, this.#lost('its session could not be renewed in time'))
      await pause(this.#ttlMs / 4 - ageMs, this.life.signal)
      sentAt = performance.now()
      expectSuccess(
        await this.#requests.send('PUT', `/v1/session/renew/${this.#id}`, this.#whileAlive()),
      )
    }
  }

  #hold(token: number): Lock {
    this.#waitWhile(holder => holder === this.#id).then(
      () => this.life.end(this.#lost('its key was deleted or released, or its session has ended')),
      (error: Error) => this.life.end(this.#lost(error.message)),
    )
    return {
      token,
      signal: this.life.signal,
      guard: { verb: 'check-session', key: this.#key, session: this.#id },
      release: async () => {
        this.life.end(new DOMException('the lock was released', 'AbortError'))
        await this.#destroyed
      },
    }
  }

  /** Follows the key's session with blocking queries. @returns whether the condition was true at first */
  async #waitWhile(condition: (holder: string | null) => boolean): Promise<boolean> {
    for (let index = 0; ;) {
      const query = { index, wait: `${WAIT_MS}ms` }
      const request = { ...this.#whileAlive(), query, waitMs: index && WAIT_MS }
      const answer = await this.#requests.send('GET', this.#path, request, true)
      const [entry] = entriesOf(answer)
      if (entry === undefined || !condition(entry.session)) return index > 0
      // After a restore, the header is above the key's own index.
      index = Number(answer.headers['x-consul-index']) || entry.modifyIndex
    }
  }

  /** Options for a request that is repeated as long as the session lasts. */
  #whileAlive(): { signal: AbortSignal; timeoutMs: number } {
    return { signal: this.life.signal, timeoutMs: Number.POSITIVE_INFINITY }
  }

  #lost(reason: string): ClientError {
    return new ClientError(`the lock ${JSON.stringify(this.#key)} is lost: ${reason}`, {
      code: 'LOCK_LOST',
    })
  }
}
