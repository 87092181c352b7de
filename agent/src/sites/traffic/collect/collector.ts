/**
 * Reads the traffic logs of this host's nginx twice a second, and delivers the counts in batches to
 * intake.ts. A batch has *tallies*, each with the counts of one second.
 *
 *     nginx ─► 0.log, 1.log ─► log-file.ts ─► lines.ts ─► second.ts ─► onBatch
 *
 * nginx appends a line for each request to 0.log. The collector empties a log once nginx has stopped
 * writing to it, and intake.ts has stored all its counts and has called `release`. A busy nginx
 * never stops, so the compiler rotates a large 0.log to 1.log, if that is empty (log-keeper.ts).
 * The collector reads both, and its cursor follows the renamed file.
 *
 * While no agent runs, a script in nginx (njs/src/traffic) empties a log that has grown too large,
 * and says so in the log's new first line. The collector reports such a loss as a *gap*: a period
 * in which requests may be missing.
 *
 * What must never happen: nginx waits for the agent; a request counts twice; lines are lost without
 * a gap; counting blocks the event loop for longer than one read of `SLICE_BYTES` takes.
 */
import { statfsSync, statSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { trafficOptions } from '../../../nginx/render/traffic.ts'
import { FLUSH_MS, trafficLogs } from '../../../nginx/traffic-logs.ts'
import { LineCounter } from './lines.ts'
import { type Cursor, LogFile } from './log-file.ts'
import type { Batch, Gap } from './tally.ts'

export interface CollectorOptions {
  /** The directory of the logs, from the setting `traffic.directory`. */
  readonly directory: string
  /** The position from which to continue, as stored with the last batch. Null if there is none. */
  readonly from: string | null
  /**
   * Receives each batch. It is called about twice a second, even if there were no requests, and
   * more often during a backlog. If it returns a promise, the collector awaits that before it reads
   * on.
   */
  readonly onBatch: (batch: Batch) => unknown
  readonly clock: Pick<Clock, 'wallMs' | 'every' | 'now'>
  readonly logger: Logger
}

/**
 * How far both logs have been read. intake.ts stores this position as JSON. Each log has a
 * *cursor*: `offset` is the number of bytes read, and all lines from before the Unix `second` have
 * been read. `head` has the log's first bytes, which change when the log is emptied.
 */
interface Position {
  /**
   * When a log was last created, in Unix milliseconds, or 0 if the logs were never seen. A reboot
   * creates new logs, and so does a rotation.
   */
  readonly created: number
  readonly cursors: readonly Cursor[]
}

const POLL_MS = 500
/** The size of one read, or slice: about 2,500 lines, which take 2 ms to count. */
const SLICE_BYTES = 2 ** 18
/**
 * A batch ends after this many bytes, or after `BATCH_CELLS` cells. A cell is a group of log lines
 * with the same second, site, status and backends (second.ts).
 */
const BATCH_BYTES = 2 ** 23
const BATCH_CELLS = 2_000
/**
 * The log that nginx has open is emptied only from this size on. A write in the microseconds between
 * the last check and the truncation would be lost, so that should be rare.
 */
const LARGE_LOG_BYTES = 2 ** 19
/** At this share of its limit, a log is emptied between two writes of a busy nginx. At the limit, nginx would drop unread lines. */
const UNROTATED_AT = 1 / 2
/** How much later than `FLUSH_MS` a worker may write. */
const MARGIN_MS = 200
/** A rotation is over after this time. */
const ROTATION_MS = 50
/** How long `close` goes on reading a backlog. */
const CLOSE_MS = 500

export class Collector {
  /** Why requests are not counted or the logs cannot be emptied. Null if all is well. */
  problem: string | null = null
  readonly #options: CollectorOptions
  readonly #logs: readonly [current: LogFile, rotated: LogFile]
  readonly #buffer = Buffer.allocUnsafeSlow(SLICE_BYTES)
  readonly #cancel: Cancel
  #created: number
  /** For each log, the cursor up to which intake.ts has stored the counts. */
  #stored: readonly Cursor[]
  #running: Promise<void> | null = null
  /** After `close`, the time at which the reading of a backlog stops. */
  #endsAt = Number.POSITIVE_INFINITY

  constructor(options: CollectorOptions) {
    const { created, cursors } = parsePosition(options.from)
    const start = { head: '', offset: 0, second: Math.floor(options.clock.wallMs() / 1000) }
    this.#options = options
    this.#created = created
    this.#stored = cursors
    const [current, rotated] = trafficLogs(options.directory)
    this.#logs = [
      new LogFile(current, cursors[0] ?? start),
      new LogFile(rotated, cursors[1] ?? start),
    ]
    this.#cancel = options.clock.every(POLL_MS, () => void this.collect())
  }

  /**
   * Whether a log could be emptied now, if the last batch were stored. intake.ts reads this value after each
   * batch, and stores the counts at once if it is true.
   */
  get wantsRelease(): boolean {
    return this.#logs.some(log => this.#isDueToEmpty(log) && !this.#isStored(log))
  }

  /** Notes that the batches up to this position are stored, so their lines may be deleted. */
  release(position: string): void {
    this.#stored = parsePosition(position).cursors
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
      let hasMore = true
      while (hasMore) {
        hasMore = (await this.#readBatch()) && clock.now() < this.#endsAt
        for (const log of this.#logs)
          if (this.#isDueToEmpty(log) && this.#isStored(log)) log.empty()
      }
    } catch (error) {
      problem = `cannot use the traffic logs: ${messageOf(error)}`
      // If the logs have never existed, nginx is probably not set up yet. That does not deserve a
      // warning.
      const level = this.#created === 0 ? 'info' : 'warn'
      if (problem !== this.problem) logger[level]({ err: error }, 'cannot use the traffic logs')
    }
    for (const log of this.#logs) log.close()
    this.problem = problem
  }

  /** Reads and delivers one batch, and returns whether more lines are waiting. */
  async #readBatch(): Promise<boolean> {
    const { clock, onBatch } = this.#options
    const counter = new LineCounter()
    const gaps: Gap[] = []

    // nginx buffers its log for up to `FLUSH_MS`. So all lines from before `second` have reached
    // the files by now.
    const second = Math.floor((clock.wallMs() - FLUSH_MS - MARGIN_MS) / 1000)
    let waiting: readonly LogFile[] = this.#logs
    try {
      const opening = this.#open(second).catch(() =>
        pause(ROTATION_MS).then(() => this.#open(second)),
      )
      gaps.push(...(await opening))

      // Read the logs alternately, one slice at a time, until both end or the batch is full.
      for (
        let bytes = 0;
        waiting.length > 0 && bytes < BATCH_BYTES && counter.cells < BATCH_CELLS;
        bytes += SLICE_BYTES
      ) {
        const [log, ...others] = waiting as [LogFile, ...LogFile[]]
        const { lines, gap, hasMore } = await log.read(this.#buffer, second)
        if (gap) gaps.push(gap)
        const lastSecond = counter.add(lines, log.cursor.second)
        if (hasMore) log.cursor = { ...log.cursor, second: lastSecond }
        waiting = hasMore ? [...others, log] : others
      }
    } finally {
      const cursors = this.#logs.map(log => log.cursor)
      const position = JSON.stringify({ created: this.#created, cursors } satisfies Position)
      await onBatch({ tallies: counter.tallies(), gaps: [...gaps, ...counter.gaps], position })
    }
    return waiting.length > 0
  }

  /**
   * Opens both logs, so that a rotation cannot disturb the batch. Returns a gap if lines were lost
   * because the directory was recreated or its file system is full.
   * @throws Error if a log is missing, as it is for a moment during a rotation
   */
  async #open(second: number): Promise<Gap[]> {
    const { directory } = this.#options
    const [current, rotated] = this.#logs
    const from = Math.min(current.cursor.second, rotated.cursor.second)
    const created = statSync(directory).mtimeMs
    for (const log of this.#logs) log.open()
    if (statSync(directory).mtimeMs !== created) throw new Error('they are being replaced')

    const wasRotated = rotated.takeOverFrom(current)
    const wasReplaced = this.#created !== 0 && this.#created !== created && !wasRotated
    this.#created = created
    const { blocks, bavail } = statfsSync(directory)
    if (blocks > 0 && bavail === 0) return [{ from: Math.min(from, second), to: second + 1 }]
    const to = Math.floor(created / 1000)
    return wasReplaced ? [{ from: Math.min(from, to), to }] : []
  }

  /** Whether the log has been read to its end, and nginx has stopped writing to it or no compiler rotates it. */
  #isDueToEmpty(log: LogFile): boolean {
    const { clock, directory } = this.#options
    if (log.sizeAtEnd < (log === this.#logs[0] ? LARGE_LOG_BYTES : 1)) return false
    if (log.writtenAt < clock.wallMs() - FLUSH_MS - MARGIN_MS) return true
    return log.sizeAtEnd >= UNROTATED_AT * trafficOptions(directory).logBytesMax
  }

  #isStored({ cursor }: LogFile): boolean {
    return this.#stored.some(({ head, offset }) => head === cursor.head && offset === cursor.offset)
  }
}

function parsePosition(text: string | null): Position {
  return text === null ? { created: 0, cursors: [] } : JSON.parse(text)
}
