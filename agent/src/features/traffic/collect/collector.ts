/**
 * Gets the traffic out of this node's nginx.
 *
 *     nginx ─► 0.log, 1.log ─► log-file.ts ─► lines.ts ─► second.ts ─► onBatch ─► stored with its position ─► release
 *
 * nginx buffers a line for each request, or for a sample of them (busy-sites.ts), and appends them to two logs that take turns of 2.5 s. A log cannot
 * be emptied without loss while workers append to it. So the collector empties the one that has no turn, once all its lines are
 * stored. While no agent does that, a sample of the requests runs a script that empties a log which has grown too large
 * (njs/src/traffic). The log's new first line says so, and becomes a gap.
 *
 * What must never happen: nginx waits for the agent; a request counts twice; lines are lost without a gap; Raft waits for more
 * than one slice.
 */
import { statfsSync, statSync } from 'node:fs'
import { messageOf } from '../../../lib/error-message.ts'
import type { Logger } from '../../../lib/logger.ts'
import { FLUSH_MS, TURN_MS, trafficLogs } from '../../../nginx/traffic-logs.ts'
import type { Cancel, Clock } from '../../../os/clock.ts'
import { LineCounter } from './lines.ts'
import { type Cursor, LogFile } from './log-file.ts'
import type { Batch, Gap } from './tally.ts'

export interface CollectorOptions {
  /** `traffic.directory` */
  readonly directory: string
  /** The stored position, or null if there is none. */
  readonly from: string | null
  /** Called about twice a second, also without requests, and more often during a backlog. The next batch waits for it. */
  readonly onBatch: (batch: Batch) => unknown
  readonly clock: Pick<Clock, 'wallMs' | 'every' | 'now'>
  readonly logger: Logger
}

interface Position {
  /** When the logs were created, in Unix milliseconds. A reboot creates them anew. 0: they were never seen. */
  readonly created: number
  readonly cursors: readonly Cursor[]
}

const POLL_MS = 500
/** The size of one read: about 2,500 lines, which take 2 ms to count. */
const SLICE_BYTES = 2 ** 18
/** A batch ends when it reaches either of these limits. */
const BATCH_BYTES = 2 ** 23
const BATCH_CELLS = 2_000
/** Once a log has this size, the sums are committed early so that the log can be emptied. */
const FREE_FROM_BYTES = 2 ** 19
/** The safety margin between a worker's write and the truncation of the same log. */
const MARGIN_MS = 200
const CLOSE_MS = 500

export class Collector {
  /** Why requests are not counted or the logs cannot be emptied. Null if all is well. */
  problem: string | null = null
  readonly #options: CollectorOptions
  readonly #logs: readonly LogFile[]
  readonly #buffer = Buffer.allocUnsafeSlow(SLICE_BYTES)
  readonly #cancel: Cancel
  #created: number
  #stored: readonly Cursor[]
  #running: Promise<void> | null = null
  #endsAt = Number.POSITIVE_INFINITY

  constructor(options: CollectorOptions) {
    const { created, cursors } = positionOf(options.from)
    const start = { head: '', offset: 0, second: Math.floor(options.clock.wallMs() / 1000) }
    this.#options = options
    this.#created = created
    this.#stored = cursors
    this.#logs = trafficLogs(options.directory).map(
      (path, at) => new LogFile(path, cursors[at] ?? start),
    )
    this.#cancel = options.clock.every(POLL_MS, () => void this.collect())
  }

  /** Whether a log could be emptied now, if the last batch were stored. Ask after each batch. */
  get wantsRelease(): boolean {
    return this.#logs.some(
      ({ cursor }, at) =>
        this.#isIdle(at, 0) &&
        cursor.offset >= FREE_FROM_BYTES &&
        !isSame(cursor, this.#stored[at]),
    )
  }

  /** Notes that the batches up to this position are stored, so their lines may be deleted. */
  release(position: string): void {
    this.#stored = positionOf(position).cursors
  }

  /** Reads all that nginx has written. Never rejects. */
  collect(): Promise<void> {
    this.#running ??= this.#readAll().finally(() => {
      this.#running = null
    })
    return this.#running
  }

  /** Delivers a last batch. Any backlog stays in the logs until the next start. */
  async close(): Promise<void> {
    this.#cancel()
    this.#endsAt = this.#options.clock.now() + CLOSE_MS
    await this.#running
    await this.collect()
  }

  async #readAll(): Promise<void> {
    const { clock, logger } = this.#options
    let problem: string | null = null
    try {
      while ((await this.#readBatch()) && clock.now() < this.#endsAt) await this.#free()
      await this.#free()
    } catch (error) {
      problem = `cannot use the traffic logs: ${messageOf(error)}`
      // Without a log, nginx has not been set up yet.
      const level = this.#created === 0 ? 'info' : 'warn'
      if (problem !== this.problem) logger[level]({ err: error }, 'cannot use the traffic logs')
    }
    this.problem = problem
  }

  /** @returns whether more lines are waiting */
  async #readBatch(): Promise<boolean> {
    const { clock, onBatch } = this.#options
    const counter = new LineCounter()
    const gaps: Gap[] = []
    const second = Math.floor((clock.wallMs() - FLUSH_MS - MARGIN_MS) / 1000)
    let waiting = this.#logs
    try {
      gaps.push(...this.#gapsOfDirectory(second))
      for (
        let bytes = 0;
        waiting.length > 0 && bytes < BATCH_BYTES && counter.cells < BATCH_CELLS;
        bytes += SLICE_BYTES
      ) {
        const [log, ...others] = waiting as [LogFile, ...LogFile[]]
        const { lines, gap, hasMore } = await log.read(this.#buffer, second)
        if (gap) gaps.push(gap)
        const last = counter.add(lines, log.cursor.second)
        if (hasMore) log.cursor = { ...log.cursor, second: last }
        waiting = hasMore ? [...others, log] : others
      }
    } finally {
      const position: Position = {
        created: this.#created,
        cursors: this.#logs.map(log => log.cursor),
      }
      await onBatch({
        tallies: counter.tallies(),
        gaps: [...gaps, ...counter.gaps],
        position: JSON.stringify(position),
      })
    }
    return waiting.length > 0
  }

  /**
   * Returns a gap if lines were lost because the directory was recreated or its file system is
   * full.
   */
  #gapsOfDirectory(second: number): Gap[] {
    const { directory } = this.#options
    const from = Math.min(...this.#logs.map(log => log.cursor.second))
    const before = this.#created
    this.#created = statSync(directory).mtimeMs
    const { blocks, bavail } = statfsSync(directory)
    if (blocks > 0 && bavail === 0) return [{ from: Math.min(from, second), to: second + 1 }]
    const to = Math.floor(this.#created / 1000)
    return before === 0 || before === this.#created ? [] : [{ from: Math.min(from, to), to }]
  }

  async #free(): Promise<void> {
    for (const [at, log] of this.#logs.entries()) {
      const stored = this.#stored[at]
      const isIdle = (): boolean => this.#isIdle(at, MARGIN_MS)
      if (stored?.offset && isSame(log.cursor, stored) && isIdle()) await log.free(stored, isIdle)
    }
  }

  /**
   * Whether it is the other log's turn, and the workers have flushed their buffers for this log.
   */
  #isIdle(at: number, marginMs: number): boolean {
    const sinceTurn = (this.#options.clock.wallMs() + (at === 0 ? TURN_MS : 0)) % (2 * TURN_MS)
    return sinceTurn > FLUSH_MS + marginMs && sinceTurn < TURN_MS - MARGIN_MS
  }
}

function isSame(cursor: Cursor, other: Cursor | undefined): boolean {
  return cursor.head === other?.head && cursor.offset === other.offset
}

function positionOf(text: string | null): Position {
  return text === null ? { created: 0, cursors: [] } : JSON.parse(text)
}
