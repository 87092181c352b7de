/** Sends the store what it must know of the site manager without asking. Each report is also the site manager's sign of life. */

import type { Channel } from '../../lib/children/channel.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { createErrorLog, type ErrorLog } from '../../lib/os/error-log.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Store } from '../../server/site-manager/interface.ts'
import { NotServing } from '../../store/api/node-api.ts'
import type { SiteManagerEnd, StoreEnd } from './protocol.ts'

const REPORT_MS = 500
/** Between two reports on request lies at least this time, and this multiple of the time that the last one took. */
const PAUSE_MS_MIN = 20
const PAUSE_FACTOR = 10
/** A change takes about so long to reach nginx. Commands wait for that, so reports are frequent meanwhile. */
const CHANGE_MS = 2_000

type ToStore = Pick<Channel<StoreEnd, SiteManagerEnd>, 'tell'>
/** By the name of a part of the report, what reads it. */
type Parts = ReadonlyMap<string, () => object | null>

export class Reporter {
  readonly #channel: ToStore
  readonly #parts: Parts
  readonly #logError: ErrorLog
  readonly #sent = new Map<string, string>()
  #nextAt = 0
  #changedAt = Number.NEGATIVE_INFINITY
  #timer: NodeJS.Timeout | null = null

  constructor(channel: ToStore, parts: Parts, logger: Logger) {
    this.#channel = channel
    this.#parts = parts
    this.#logError = createErrorLog(logger)
  }

  start({ clock }: Pick<Store, 'clock'>): Cancel {
    this.#report()
    return clock.every(REPORT_MS, () => this.#report())
  }

  noteChange(): void {
    this.#changedAt = performance.now()
    this.#timer ??= setTimeout(() => this.#report(), PAUSE_MS_MIN)
  }

  /** At once, unless the last report was just made. */
  reportSoon(): void {
    const waitMs = this.#nextAt - performance.now()
    if (waitMs <= 0) this.#report()
    else this.#timer ??= setTimeout(() => this.#report(), waitMs)
  }

  #report(): void {
    const startedAt = performance.now()
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    const changed: Record<string, string> = {}
    for (const [name, read] of this.#parts) {
      try {
        const json = JSON.stringify(read())
        if (json !== this.#sent.get(name)) changed[name] = json
        this.#sent.set(name, json)
      } catch (error) {
        if (!(error instanceof NotServing)) this.#logError(error, `/status shows an old "${name}"`)
      }
    }
    this.#channel.tell('report', changed)
    const tookMs = performance.now() - startedAt
    this.#nextAt = performance.now() + Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * tookMs)
    if (startedAt - this.#changedAt < CHANGE_MS) this.reportSoon()
  }
}
