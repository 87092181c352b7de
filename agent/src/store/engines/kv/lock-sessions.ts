import type { Database, Statement } from 'better-sqlite3'
import { latin1 } from '../../../lib/os/buffers.ts'
import { mapInSteps, type Work } from '../../../lib/pure/work.ts'
import type { Lifetime, NewSession, Session } from '../../api/kv/command.ts'

const COLUMNS = `id, name, node, behavior, ttl_ms AS ttlMs, lock_delay_ms AS lockDelayMs,
  create_index AS createIndex, renew_index AS renewIndex`

/** Id of a session, and the index of the entry that has renewed it. */
export type Renewal = readonly [string, number]

/** The tables of sessions and lock delays, and a query for everything that expires. */
export class LockSessions {
  /** They wait here for the next COMMIT, as the rows of the write buffer do: every cluster with a job renews all the time. */
  readonly #renewals = new Map<string, number>()
  readonly #select: Statement<[string], Session>
  readonly #selectAll: Statement<[], Session>
  readonly #insert: Statement<[string, string, string, string, number, number, number, number]>
  readonly #renew: Statement<[number, string]>
  readonly #delete: Statement<[string]>
  readonly #setLastChange: Statement<[number]>
  readonly #lastChange: Statement<[], { readonly index: number }>
  readonly #beginDelay: Statement<[Uint8Array, number, number]>
  readonly #selectDelay: Statement<[Uint8Array], { readonly index: number }>
  readonly #endDelay: Statement<[Uint8Array, number]>
  readonly #lifetimes: Statement<[], Lifetime>

  constructor(db: Database) {
    this.#select = db.prepare(`SELECT ${COLUMNS} FROM lock_sessions WHERE id = ?`)
    this.#selectAll = db.prepare(`SELECT ${COLUMNS} FROM lock_sessions ORDER BY id`)
    this.#insert = db.prepare('INSERT INTO lock_sessions VALUES(?, ?, ?, ?, ?, ?, ?, ?)')
    this.#renew = db.prepare('UPDATE lock_sessions SET renew_index = ? WHERE id = ?')
    this.#delete = db.prepare('DELETE FROM lock_sessions WHERE id = ?')
    this.#setLastChange = db.prepare('UPDATE session_change SET change_index = ?')
    this.#lastChange = db.prepare('SELECT change_index AS "index" FROM session_change')
    this.#beginDelay = db.prepare('INSERT OR REPLACE INTO lock_delays VALUES(?, ?, ?)')
    this.#selectDelay = db.prepare('SELECT begin_index AS "index" FROM lock_delays WHERE key = ?')
    this.#endDelay = db.prepare('DELETE FROM lock_delays WHERE key = ? AND begin_index = ?')
    this.#lifetimes = db.prepare(
      `SELECT 'session' AS kind, CAST(id AS BLOB) AS id, renew_index AS "index", ttl_ms AS lifetimeMs
         FROM lock_sessions WHERE ttl_ms > 0
       UNION ALL SELECT 'key', key, modify_index, ttl_ms FROM kv WHERE ttl_ms > 0
       UNION ALL SELECT 'lock-delay', key, begin_index, delay_ms FROM lock_delays`,
    )
  }

  get(id: string): Session | null {
    const stored = this.#select.get(id)
    return stored === undefined ? null : this.#renewed(stored)
  }

  all(): Work<Session[]> {
    return mapInSteps(this.#selectAll.iterate(), stored => this.#renewed(stored))
  }

  /** Index of the last entry that created or ended a session. */
  get lastChange(): number {
    return this.#lastChange.get()?.index ?? 0
  }

  /** @returns false if there is a session with this id */
  create(session: NewSession, index: number): boolean {
    if (this.get(session.id) !== null) return false
    const { id, name, node, behavior, ttlMs, lockDelayMs } = session
    this.#insert.run(id, name, node, behavior, ttlMs, lockDelayMs, index, index)
    this.#setLastChange.run(index)
    return true
  }

  renew(id: string, index: number): void {
    this.#renewals.set(id, index)
  }

  /** Those that the table lacks. */
  get renewals(): Renewal[] {
    return [...this.#renewals]
  }

  writeRenewals(renewals: readonly Renewal[]): void {
    for (const [id, index] of renewals) this.#renew.run(index, id)
  }

  /** They are in the table, or were rolled back. */
  forgetRenewals(renewals: readonly Renewal[]): void {
    for (const [id, index] of renewals)
      if (this.#renewals.get(id) === index) this.#renewals.delete(id)
  }

  delete(id: string, index: number): void {
    this.#renewals.delete(id)
    this.#delete.run(id)
    this.#setLastChange.run(index)
  }

  /** `key` cannot be locked until `endDelay`. @param index of the entry that ended the session */
  beginDelay(key: Uint8Array, delayMs: number, index: number): void {
    this.#beginDelay.run(key, delayMs, index)
  }

  /** Does nothing if the delay was begun by another entry than `index`. */
  endDelay(key: Uint8Array, index: number): void {
    this.#endDelay.run(key, index)
  }

  isDelayed(key: Uint8Array): boolean {
    return this.#selectDelay.get(key) !== undefined
  }

  /** Sessions, keys and lock delays that expire. */
  lifetimes(): Work<Lifetime[]> {
    return mapInSteps(this.#lifetimes.iterate(), stored => {
      const index = stored.kind === 'session' ? this.#renewals.get(latin1(stored.id)) : undefined
      return index === undefined ? stored : { ...stored, index }
    })
  }

  #renewed(stored: Session): Session {
    return { ...stored, renewIndex: this.#renewals.get(stored.id) ?? stored.renewIndex }
  }
}
