/** `client.pools` */
import type { Bodies, Replies } from './api-types.ts'
import { ClientError } from './errors.ts'
import { type Call, checkName, type OperationOptions } from './operations.ts'
import type { ChangeOptions, RuleInput, Rules, RulesChanged } from './rules.ts'
import { Deadline, pause } from './timers.ts'

export type PoolStatus = Replies['GET /v1/pools']['pools'][number]

type Server = RuleInput<'pool'>['servers'][number]

/** A backend may be just its address. */
export type PoolSpec = Omit<RuleInput<'pool'>, 'servers'> & {
  readonly servers: readonly (string | Server)[]
}

export interface DrainOptions extends OperationOptions {
  /** Resolves only when the backend's requests have ended. `timeoutMs` limits that too; default: 5 minutes. */
  readonly wait?: boolean | undefined
}

export type RegisterOptions = Omit<Bodies['POST /v1/pools/register'], 'pool' | 'address'> &
  Pick<OperationOptions, 'timeoutMs'> & {
    /** Cancels the first registration. It has no effect afterwards. */
    readonly signal?: AbortSignal | undefined
    /** A renewal has failed. The client goes on trying. */
    readonly onError?: ((error: Error) => void) | undefined
  }

export interface Registration {
  /** Ends the renewals, and takes the backend out of the pool. */
  deregister(options?: DrainOptions): Promise<void>
}

const RETRY_MS = 250
const WAIT_MS = 300_000
const SET_ATTEMPTS = 5

export class Pools {
  readonly #call: Call
  readonly #rules: Rules

  constructor(call: Call, rules: Rules) {
    this.#call = call
    this.#rules = rules
  }

  /** With the state and health of each backend. */
  async list(options: OperationOptions = {}): Promise<readonly PoolStatus[]> {
    return (await this.#call('GET /v1/pools', {}, options)).pools
  }

  async get(pool: string, options: OperationOptions = {}): Promise<PoolStatus | null> {
    checkName(pool)
    return (await this.list(options)).find(({ name }) => name === pool) ?? null
  }

  /** Adds or replaces a pool. A drained backend stays drained, unless it is given a `state`. */
  async set(pool: string, spec: PoolSpec, options: ChangeOptions = {}): Promise<RulesChanged> {
    for (let attempt = 1; ; attempt++) {
      const old = await this.#rules.get('pool', pool, options)
      const servers = spec.servers.map(each => {
        const server: Server = typeof each === 'string' ? { address: each } : each
        const spellings = [server.address, server.address.toLowerCase()]
        const before = old?.rule.servers.find(({ address }) => spellings.includes(address))
        return { ...server, state: server.state ?? before?.state }
      })
      try {
        const index = old?.index ?? 0
        return await this.#rules.set('pool', pool, { ...spec, servers }, { ...options, index })
      } catch (error) {
        const isConflict = error instanceof ClientError && error.code === 'CONFLICT'
        if (!isConflict || attempt === SET_ATTEMPTS) throw error
      }
    }
  }

  remove(pool: string, options: ChangeOptions = {}): Promise<RulesChanged> {
    return this.#rules.remove('pool', pool, options)
  }

  /** The backend gets no new requests. */
  drain(pool: string, server: string, options: DrainOptions = {}): Promise<void> {
    return this.#setState(pool, server, 'drain', options)
  }

  /** Like `drain`, and its health checks end too. */
  down(pool: string, server: string, options: DrainOptions = {}): Promise<void> {
    return this.#setState(pool, server, 'down', options)
  }

  up(pool: string, server: string, options: OperationOptions = {}): Promise<void> {
    return this.#setState(pool, server, 'up', options)
  }

  /** Adds or replaces the pool's canary. A number changes only its percentage. */
  setCanary(
    pool: string,
    canary: RuleInput<'canary'> | number,
    options: ChangeOptions = {},
  ): Promise<RulesChanged> {
    if (typeof canary !== 'number') return this.#rules.set('canary', pool, canary, options)
    return this.#rules.change(
      [{ kind: 'canary', id: pool, rule: { percent: canary }, merge: true }],
      options,
    )
  }

  removeCanary(pool: string, options: ChangeOptions = {}): Promise<RulesChanged> {
    return this.#rules.remove('canary', pool, options)
  }

  /** Puts a backend into the pool, and renews its lifetime until `deregister`. If this program dies, the backend leaves after `ttlMs`. */
  async register(
    pool: string,
    address: string,
    options: RegisterOptions = {},
  ): Promise<Registration> {
    const { signal, timeoutMs, onError, ...fields } = options
    const send = (limits: OperationOptions) =>
      this.#call(
        'POST /v1/pools/register',
        { json: { ...fields, pool, address } },
        { ...limits, repeatable: true },
      )
    const { ttlMs } = await send({ signal, timeoutMs })
    const life = new Deadline()
    const renewing = repeat(() => send({ timeoutMs: ttlMs / 4 }), ttlMs / 4, life.signal, onError)
    return {
      deregister: async (limits = {}) => {
        life.end()
        // A renewal that came later would bring the backend back.
        await renewing
        await this.#call(
          'POST /v1/pools/deregister',
          { json: { pool, address } },
          { repeatable: true, ...limits },
        )
        if (limits.wait) await this.#awaitIdle(pool, address, limits)
      },
    }
  }

  async #setState(
    pool: string,
    server: string,
    state: 'up' | 'drain' | 'down',
    options: DrainOptions,
  ): Promise<void> {
    await this.#call('POST /v1/pools/state', { json: { pool, servers: [server], state } }, options)
    if (options.wait && state !== 'up') await this.#awaitIdle(pool, server, options)
  }

  async #awaitIdle(pool: string, server: string, options: DrainOptions): Promise<void> {
    const { signal, timeoutMs = WAIT_MS } = options
    const json = { pool, servers: [server] }
    for (const end = performance.now() + timeoutMs; ; await pause(RETRY_MS, signal)) {
      const { isDone, gateways } = await this.#call(
        'POST /v1/pools/requests',
        { json },
        { signal, repeatable: true },
      )
      if (isDone) return
      if (performance.now() < end) continue
      const causes = gateways.flatMap(({ node, open, obstacle }) =>
        obstacle || Object.values(open).some(Boolean)
          ? `${node}: ${obstacle || 'has open connections'}`
          : [],
      )
      const lines = [`${server} may still have requests in progress`, ...causes]
      throw new ClientError(lines.join('\n'), { code: 'STILL_BUSY' })
    }
  }
}

/** Runs `renew` every `everyMs`, and sooner after a failure. Never rejects. */
async function repeat(
  renew: () => Promise<unknown>,
  everyMs: number,
  signal: AbortSignal,
  onError: RegisterOptions['onError'],
): Promise<void> {
  for (let waitMs = everyMs; ;) {
    await pause(waitMs, signal)
    if (signal.aborted) return
    const sentAt = performance.now()
    try {
      await renew()
      waitMs = everyMs - (performance.now() - sentAt)
    } catch (error) {
      // A refusal, such as of a revoked token, will hardly end within moments.
      waitMs = error instanceof ClientError && error.status !== null ? everyMs : RETRY_MS
      queueMicrotask(() => onError?.(error as Error))
    }
  }
}
