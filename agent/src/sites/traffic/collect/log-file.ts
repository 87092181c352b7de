/**
 * Reads nginx's traffic log, or the rotated one, in slices, and empties it when collector.ts says so. A
 * cursor records how far the log has been read. If lines were lost, because somebody else emptied
 * or truncated the file, `read` reports a gap: the period in which requests may be missing.
 */
import { closeSync, fstatSync, ftruncateSync, openSync, readSync } from 'node:fs'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Gap } from './tally.ts'

/** How far a log has been read. */
export interface Cursor {
  /**
   * The first bytes of the file, which are a timestamp. If they change, the file was emptied in the
   * meantime.
   */
  readonly head: string
  readonly offset: number
  /** All lines from before this Unix second have been read. */
  readonly second: number
}

/**
 * The length of the file's head, which is a timestamp with milliseconds. If a script in nginx has
 * emptied the file (njs/src/traffic), the head is `#` followed by the time at which it did so.
 */
const HEAD_BYTES = 14
const LINE_BREAK = 10
const CLOSED = -1

export class LogFile {
  cursor: Cursor
  /** The modification time at the last read, in Unix milliseconds. */
  writtenAt = 0
  /** The size of the file if the last read has reached its end, and otherwise 0. */
  sizeAtEnd = 0
  readonly #path: string
  #descriptor = CLOSED

  constructor(path: string, cursor: Cursor) {
    this.#path = path
    this.cursor = cursor
  }

  /** Opens the file that has the log's name now. The other methods use that file. */
  open(): void {
    this.close()
    this.sizeAtEnd = 0
    this.#descriptor = openSync(this.#path, 'r')
  }

  close(): void {
    if (this.#descriptor !== CLOSED) closeSync(this.#descriptor)
    this.#descriptor = CLOSED
  }

  /**
   * Continues at the other log's cursor if that log was renamed to this one.
   * @returns whether this log has begun anew since the last read, as it does by a rotation
   */
  takeOverFrom(other: LogFile): boolean {
    const head = this.#head()
    if (head === '' || head === this.cursor.head) return false
    if (head === other.cursor.head && head !== other.#head()) {
      this.cursor = other.cursor
      other.#restart('')
    }
    return true
  }

  /**
   * Reads the next whole lines into `buffer`, and advances the cursor.
   * @param second a Unix second before which nginx has written all its lines
   */
  async read(
    buffer: Buffer,
    second: number,
  ): Promise<{ lines: Buffer; gap?: Gap; hasMore: boolean }> {
    await nextTurn()
    const { size, mtimeMs } = fstatSync(this.#descriptor)
    const noLines = buffer.subarray(0, 0)
    const bytesRead = readSync(this.#descriptor, buffer, 0, buffer.length, this.cursor.offset)
    // The head is read after the bytes, so an unchanged head proves that the file was not emptied
    // in between.
    const head = this.#head()
    if (head !== this.cursor.head) return { lines: noLines, ...this.#restart(head), hasMore: true }
    if (size < this.cursor.offset) {
      // A power failure has truncated the file.
      const gap = { from: Math.min(this.cursor.second, second), to: second + 1 }
      this.cursor = { head, offset: size, second }
      return { lines: noLines, gap, hasMore: true }
    }

    const bytes = buffer.subarray(0, bytesRead)
    const hasMore = bytesRead === buffer.length

    // Stop after the last line break. A full buffer without any line break means that the file is
    // damaged, because nginx writes no line of that length. Such a buffer is returned whole, and
    // lines.ts reports it as a gap.
    const length = bytes.lastIndexOf(LINE_BREAK) + 1 || (hasMore ? bytes.length : 0)
    const offset = this.cursor.offset + length
    this.sizeAtEnd = hasMore ? 0 : this.cursor.offset + bytesRead
    this.cursor = { head, offset, second: hasMore ? this.cursor.second : second }
    this.writtenAt = mtimeMs
    return { lines: bytes.subarray(0, length), hasMore }
  }

  /** Empties the file, unless it has been renamed or has grown since the last read. */
  empty(): void {
    const writable = openSync(this.#path, 'r+')
    try {
      const opened = fstatSync(this.#descriptor)
      const { ino, size } = fstatSync(writable)
      if (ino !== opened.ino || size !== this.sizeAtEnd) return
      ftruncateSync(writable)
      this.#restart('')
    } finally {
      closeSync(writable)
    }
  }

  /**
   * Moves the cursor to the start of a file that was emptied. Returns a gap if nginx emptied the
   * file, because nginx does so without waiting for the agent to read it.
   */
  #restart(head: string): { gap?: Gap } {
    const { second } = this.cursor
    const wasEmptiedByNginx = head.startsWith('#')
    this.cursor = { head, offset: wasEmptiedByNginx ? HEAD_BYTES + 1 : 0, second }
    this.sizeAtEnd = 0
    const to = Math.floor(Number(head.slice(1)) / 1000)
    return wasEmptiedByNginx && to > 0 ? { gap: { from: Math.min(second, to), to } } : {}
  }

  #head(): string {
    const head = Buffer.alloc(HEAD_BYTES)
    return head.toString('latin1', 0, readSync(this.#descriptor, head, 0, HEAD_BYTES, 0))
  }
}
