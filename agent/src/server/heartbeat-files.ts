/**
 * The agent's brief status as files beside its socket, which nginx tests without a subrequest or a script.
 *
 *     agent.sock.signs/now/on            this agent keeps heartbeat files
 *                      now/leads         where writes go, if it is known; or `forwards`, or `to.<id of the leader>`
 *                      1767225600.5 ──▶ now      one link for each half second, up to 2 s ahead
 *
 * nginx looks through the link of the present half second. An agent that hangs adds no links, so after 2 s at most nginx finds
 * `now/on` without such a link, and turns to the relay. A heartbeat file is only a hint: an agent that does not lead answers 421.
 */

import { randomUUID } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { rename } from 'node:fs/promises'
import { join } from 'node:path'
import { BEAT_MS } from '../lib/os/beat.ts'
import type { Clock } from '../lib/os/clock.ts'
import { heartbeatFilesPath } from '../lib/os/sockets.ts'
import type { Logger } from '../lib/pure/logger.ts'

/** `$raft_slot` in nginx's configuration has the same length. */
const SLOT_MS = 500
const SLOTS_AHEAD = 3
/** Past links are kept, because a busy nginx worker's cached time lags behind. */
const SLOTS_BEHIND = 2
const RETRY_MS = 10_000
/** The file's name while no leader is known. nginx does not test for it. */
const UNKNOWN = 'unknown'

export interface Leadership {
  readonly id: string
  /** null: unknown, or this agent refuses writes */
  readonly leader: string | null
  /** whether this agent forwards writes */
  readonly forwards: boolean
}

interface HeartbeatFilesOptions {
  readonly socket: string
  readonly leadership: () => Leadership
  readonly clock: Pick<Clock, 'every' | 'now' | 'wallMs'>
  readonly logger: Logger
}

export class HeartbeatFiles {
  readonly #options: HeartbeatFilesOptions
  readonly #directory: string
  readonly #cancel: () => void
  #slots: number[] = []
  #way = UNKNOWN
  #isUpdating = false
  /** when to create the files again; null: they exist */
  #retryAt: number | null = null

  /** Create it once the agent listens on its socket. */
  constructor(options: HeartbeatFilesOptions) {
    this.#options = options
    this.#directory = heartbeatFilesPath(options.socket)
    this.#create()
    this.#cancel = options.clock.every(BEAT_MS, () => void this.#onBeat())
  }

  /** Without heartbeat files, nginx asks the agent. */
  remove(): void {
    this.#cancel()
    this.#retryAt = Number.POSITIVE_INFINITY
    this.#delete()
  }

  #delete(): void {
    try {
      // Delete `on` before the links: nginx treats `on` without a current link as a hanging agent.
      rmSync(join(this.#directory, 'now/on'), { force: true })
      rmSync(this.#directory, { recursive: true, force: true })
    } catch {
      this.#moveAway()
    }
  }

  /** An agent that ran as root has left files that this one may not delete. */
  #moveAway(): void {
    try {
      renameSync(this.#directory, `${this.#directory}.${randomUUID()}`)
    } catch (error) {
      if (!existsSync(this.#directory)) return
      const message = `delete ${this.#directory}: until then nginx treats this agent as down`
      this.#options.logger.error({ err: error }, message)
    }
  }

  #create(): void {
    const { clock, logger, leadership } = this.#options
    const now = join(this.#directory, 'now')
    this.#delete()
    try {
      this.#slots = slotsAt(clock.wallMs())
      this.#way = wayOf(leadership())
      for (const folder of [this.#directory, now]) {
        mkdirSync(folder)
        // nginx's workers are another user, whom the agent's umask would keep out.
        chmodSync(folder, 0o711)
      }
      for (const slot of this.#slots) symlinkSync('now', this.#linkOf(slot))
      for (const name of [this.#way, 'on']) {
        writeFileSync(join(now, name), '')
        chmodSync(join(now, name), 0o644)
      }
      this.#retryAt = null
    } catch (error) {
      this.#delete()
      if (this.#retryAt === null)
        logger.warn(
          { err: error },
          'cannot write the heartbeat files for nginx. Writes to the store still work, but cost nginx more CPU time. Check the directory of server.socket',
        )
      this.#retryAt = clock.now() + RETRY_MS
    }
  }

  async #onBeat(): Promise<void> {
    if (this.#isUpdating) return
    if (this.#retryAt !== null) {
      if (this.#options.clock.now() >= this.#retryAt) this.#create()
      return
    }
    this.#isUpdating = true
    await this.#update().catch(() => this.#retryAt === null && this.#create())
    this.#isUpdating = false
  }

  /** Only by renaming, which needs no free space, and not in this thread: the directory may be on a busy disk. */
  async #update(): Promise<void> {
    const { clock, leadership } = this.#options
    const way = wayOf(leadership())
    const now = join(this.#directory, 'now')
    if (way !== this.#way) await rename(join(now, this.#way), join(now, way))
    this.#way = way
    const wanted = slotsAt(clock.wallMs())
    const spare = this.#slots.filter(slot => !wanted.includes(slot))
    for (const [at, slot] of wanted.filter(each => !this.#slots.includes(each)).entries())
      await rename(this.#linkOf(spare[at] ?? slot), this.#linkOf(slot))
    this.#slots = wanted
  }

  #linkOf(slot: number): string {
    return join(this.#directory, ((slot * SLOT_MS) / 1000).toFixed(1))
  }
}

function slotsAt(wallMs: number): number[] {
  const first = Math.floor(wallMs / SLOT_MS) - SLOTS_BEHIND
  return Array.from({ length: SLOTS_BEHIND + 1 + SLOTS_AHEAD }, (_, at) => first + at)
}

function wayOf({ id, leader, forwards }: Leadership): string {
  if (leader === null) return UNKNOWN
  if (leader === id) return 'leads'
  return forwards ? 'forwards' : `to.${leader}`
}
