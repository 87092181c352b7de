import type { Clock } from '../../../lib/os/clock.ts'
import type { PeerStream } from '../../../store/peers/stream.ts'
import type { Connection } from './connection.ts'

const CHECK_MS = 250
/** A connection that nobody has used for this long is closed, so that idle edges cost the leader nothing. */
const IDLE_MS = 30_000
/** Members use AES-GCM, whose keys must not be used for long: see `peers/tls-connector.ts`. */
const AGE_MS_MAX = 3_600_000

interface Entry {
  readonly opened: Promise<Connection>
  usedAt: number
  /** gets no new work, and is closed after its last */
  isRetired: boolean
}

/** @param retire tells the pool to replace the connection @throws Error */
export type Open = (name: string, retire: () => void) => Promise<Connection>

/** One connection to each host, opened when it is first needed. */
export class Pool {
  readonly #clock: Clock
  readonly #open: Open
  readonly #entries = new Map<string, Entry>()

  constructor(clock: Clock, open: Open) {
    this.#clock = clock
    this.#open = open
  }

  /** @throws Error if the host cannot be reached */
  get(name: string): Promise<Connection> {
    const entry = this.#entries.get(name) ?? this.#add(name)
    entry.usedAt = this.#clock.now()
    return entry.opened
  }

  /** A full connection is replaced, which also ends its idle streams. @throws Error if the host cannot be reached */
  async openStream(
    name: string,
    label: readonly string[],
  ): Promise<{ readonly connection: Connection; readonly stream: PeerStream }> {
    for (let tries = 0; tries < 2; tries++) {
      const opened = this.get(name)
      const connection = await opened
      const stream = connection.open(...label)
      if (stream !== null) return { connection, stream }
      const entry = this.#entries.get(name)
      if (entry?.opened === opened) this.#retire(name, entry)
    }
    throw new Error(`too many requests to ${name} are under way; try again later`)
  }

  retireAll(): void {
    for (const [name, entry] of [...this.#entries]) this.#retire(name, entry)
  }

  #add(name: string): Entry {
    const opened = this.#open(name, () => queueMicrotask(() => this.#retire(name, entry)))
    const entry: Entry = { opened, usedAt: 0, isRetired: false }
    this.#entries.set(name, entry)
    opened.then(
      connection => this.#watch(name, entry, connection),
      () => this.#forget(name, entry),
    )
    return entry
  }

  #watch(name: string, entry: Entry, connection: Connection): void {
    const clock = this.#clock
    const openedAt = clock.now()
    const stop = clock.every(CHECK_MS, () => {
      const now = clock.now()
      if (now - openedAt >= AGE_MS_MAX) this.#retire(name, entry)
      if (connection.isInUse) entry.usedAt = now
      else if (entry.isRetired || now - entry.usedAt >= IDLE_MS) {
        connection.close({ code: 'idle', message: 'it is not needed any more' })
      }
    })
    connection.onClose(() => {
      stop()
      this.#forget(name, entry)
    })
  }

  #retire(name: string, entry: Entry): void {
    if (entry.isRetired) return
    entry.isRetired = true
    this.#forget(name, entry)
    entry.opened.then(
      connection => connection.retire(),
      () => {},
    )
  }

  #forget(name: string, entry: Entry): void {
    if (this.#entries.get(name) === entry) this.#entries.delete(name)
  }
}
