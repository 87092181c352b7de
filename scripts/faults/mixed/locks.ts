/**
 * Locks with sessions: the holder of a lock writes the guarded key in a transaction that checks the
 * lock.
 */

import { indexOf, isInvalidSession, type Reply } from './caller.ts'
import { Client, type ClientContext } from './clients.ts'

const LOCKS: readonly string[] = ['lock/a', 'lock/b']
const CLIENTS = 4
const PAUSE_MS = 150
const TTL_MS = 10_000
const TRIES = 30
const WRITES_MAX = 6

/** All times are in ms on one monotonic clock. */
export interface Acquisition {
  readonly lock: string
  readonly session: string
  /** ModifyIndex of the lock, the fencing token */
  readonly token: number
  readonly called: number
  readonly returned: number
}

/** A write in a transaction that checked the lock; `index` is that of its log entry. */
export interface Guarded {
  readonly lock: string
  readonly session: string
  readonly token: number
  readonly index: number
}

/**
 * @returns errors: two holders at the same time, a token that does not grow, or a write by a former
 * holder
 */
export function judgeLocks(
  acquisitions: readonly Acquisition[],
  writes: readonly Guarded[],
): string[] {
  const wrong: string[] = []
  for (const lock of new Set(acquisitions.map(each => each.lock))) {
    const held = acquisitions.filter(each => each.lock === lock).sort((a, b) => a.token - b.token)
    let latest = 0
    for (const [at, each] of held.entries()) {
      const before = held[at - 1]
      if (before?.token === each.token)
        wrong.push(`${lock} was acquired twice with token ${each.token}`)
      // An acquisition must not start after one with a higher token was confirmed.
      latest = Math.max(latest, each.called)
      const next = held[at + 1]
      if (next !== undefined && next.returned < latest) {
        wrong.push(`${lock}: token ${next.token} was confirmed before a lower one was requested`)
      }
    }
    for (const { session, token, index } of writes.filter(each => each.lock === lock)) {
      const other = held.find(
        each => each.session !== session && each.token > token && each.token < index,
      )
      if (other === undefined) continue
      wrong.push(
        `${lock}: written at index ${index} with token ${token}, but another session held token ${other.token}`,
      )
    }
  }
  return wrong
}

interface Wish {
  readonly lock: string
  readonly session: string
  /** when the session was requested */
  readonly begun: number
}

export class Locks {
  readonly #context: ClientContext
  readonly #acquisitions: Acquisition[] = []
  readonly #writes: Guarded[] = []

  constructor(context: ClientContext) {
    this.#context = context
  }

  start(): Promise<void>[] {
    return Array.from({ length: CLIENTS }, (_, at) => {
      const client = new Client(this.#context, `holder${at}`, PAUSE_MS)
      return client.repeat(() => this.#live(client))
    })
  }

  check(): void {
    const wrong = judgeLocks(this.#acquisitions, this.#writes)
    for (const text of wrong) this.#context.ledger.violation(text)
  }

  get held(): number {
    return this.#acquisitions.length
  }

  /** The life of one session. */
  async #live(client: Client): Promise<void> {
    const body = JSON.stringify({ TTL: `${TTL_MS / 1000}s`, LockDelay: '0s' })
    const begun = performance.now()
    const made = await client.write({ method: 'PUT', path: '/v1/session/create', body })
    if (made.conclusion !== 'sure' || made.status !== 200) return
    const { ID: session } = JSON.parse(made.body) as { readonly ID: string }
    const lock = client.chance.oneOf(LOCKS)
    const hold = await this.#acquire(client, { lock, session, begun })
    if (hold !== null) await this.#use(client, hold, begun)
    // Some clients disappear without releasing anything.
    if (client.chance.happens(0.2)) return
    if (hold !== null && client.chance.happens(0.5)) {
      await client.write({ method: 'PUT', path: `/v1/kv/${lock}?release=${session}` })
    }
    await client.write({ method: 'PUT', path: `/v1/session/destroy/${session}` })
  }

  async #acquire(client: Client, { lock, session, begun }: Wish): Promise<Acquisition | null> {
    for (let tries = 0; tries < TRIES && !this.#context.isOver(); tries++) {
      const path = `/v1/kv/${lock}?acquire=${session}`
      const reply = await client.write({ method: 'PUT', path, body: session })
      if (reply.conclusion === 'unknown') return null
      // The session has expired, because this client does not renew it.
      if (reply.status === 400 || isInvalidSession(reply)) {
        this.#notTooSoon(session, lock, reply.returned - begun)
        return null
      }
      if (reply.status === 200 && reply.body.trim() === 'true') {
        const { called, returned } = reply
        const hold = { lock, session, token: tokenOf(reply), called, returned }
        this.#acquisitions.push(hold)
        return hold
      }
      await client.pause(PAUSE_MS)
    }
    return null
  }

  /**
   * Some clients continue after their session has expired. Their writes must be rejected as soon as
   * another client holds the lock.
   */
  async #use(client: Client, hold: Acquisition, begun: number): Promise<void> {
    const { lock, session, token } = hold
    const dawdles = client.chance.happens(0.1)
    for (let count = client.chance.within(1, WRITES_MAX); count > 0; count--) {
      if (this.#context.isOver()) return
      await client.pause(dawdles ? TTL_MS : PAUSE_MS)
      const Value = Buffer.from(client.unique()).toString('base64')
      const body = JSON.stringify([
        { KV: { Verb: 'check-session', Key: lock, Session: session } },
        { KV: { Verb: 'set', Key: `guarded/${lock}`, Value } },
      ])
      const reply = await client.write({ method: 'PUT', path: '/v1/txn', body })
      if (reply.conclusion !== 'sure') continue
      const index = indexOf(reply)
      if (reply.status === 200 && index !== null) {
        this.#writes.push({ lock, session, token, index })
        continue
      }
      this.#notTooSoon(session, lock, reply.returned - begun)
      return
    }
  }

  /** A session must live for its whole TTL, counted from the request. */
  #notTooSoon(session: string, lock: string, ms: number): void {
    if (ms >= TTL_MS) return
    this.#context.ledger.violation(
      `session ${session} for ${lock} expired after ${Math.round(ms)} ms`,
    )
  }

  /** @param rows final rows of the locks on a node */
  checkTokens(
    node: string,
    rows: readonly { readonly Key: string; readonly ModifyIndex: number }[],
  ) {
    for (const lock of LOCKS) {
      const highest = Math.max(
        0,
        ...this.#acquisitions.filter(each => each.lock === lock).map(each => each.token),
      )
      const shown = rows.find(row => row.Key === lock)?.ModifyIndex ?? 0
      if (shown < highest) {
        this.#context.ledger.violation(
          `${node} has ${lock} with token ${shown}, but ${highest} was acquired`,
        )
      }
    }
  }
}

function tokenOf(reply: Reply): number {
  const { etag = '' } = reply.headers
  return Number(etag.replaceAll('"', '')) || (indexOf(reply) ?? 0)
}
