/**
 * Reads one of nginx's two traffic logs in slices, and empties it when collector.ts says so. A
 * cursor records how far the log has been read. If lines were lost, because somebody else emptied
 * or truncated the file, `read` reports a gap: the period in which requests may be missing.
 */
import { fstatSync, statSync } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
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

export class LogFile {
  cursor: Cursor
  readonly #path: string
  /** The size and modification time of the file when it was last read to its end. */
  #stateAtEnd = ''

  constructor(path: string, cursor: Cursor) {
    this.#path = path
    this.cursor = cursor
  }

  /**
   * Reads the next whole lines into `buffer`, and advances the cursor.
   * @param second a Unix second before which nginx has written all its lines
   */
  async read(
    buffer: Buffer,
    second: number,
  ): Promise<{ lines: Buffer; gap?: Gap; hasMore: boolean }> {
    const { size, mtimeMs } = statSync(this.#path)
    const state = `${size} ${mtimeMs}`
    const noLines = buffer.subarray(0, 0)
    if (state === this.#stateAtEnd) {
      this.cursor = { ...this.cursor, second }
      return { lines: noLines, hasMore: false }
    }

    const { bytes, head } = await this.#withFile('r', async file => {
      const { bytesRead } = await file.read(buffer, 0, buffer.length, this.cursor.offset)
      // The head is read after the bytes, so an unchanged head proves that the file was not emptied
      // in between.
      return { bytes: buffer.subarray(0, bytesRead), head: await readFileHead(file) }
    })
    if (head !== this.cursor.head) return { lines: noLines, ...this.#restart(head), hasMore: true }
    if (size < this.cursor.offset) {
      // A power failure has truncated the file.
      const gap = { from: Math.min(this.cursor.second, second), to: second + 1 }
      this.cursor = { head, offset: size, second }
      return { lines: noLines, gap, hasMore: true }
    }

    const hasMore = bytes.length === buffer.length

    // Stop after the last line break. A full buffer without any line break means that the file is
    // damaged, because nginx writes no line of that length. Such a buffer is returned whole, and
    // lines.ts reports it as a gap.
    const length = bytes.lastIndexOf(LINE_BREAK) + 1 || (hasMore ? bytes.length : 0)
    const offset = this.cursor.offset + length
    this.cursor = { head, offset, second: hasMore ? this.cursor.second : second }
    if (!hasMore) this.#stateAtEnd = state
    return { lines: bytes.subarray(0, length), hasMore }
  }

  /**
   * Empties the file, unless it has lines beyond the cursor `stored`, whose counts would be lost.
   * Call this only while no worker writes to this log.
   */
  async empty(stored: Cursor, isStillIdle: () => boolean): Promise<void> {
    await this.#withFile('r+', async file => {
      if ((await readFileHead(file)) !== stored.head) return
      // Nothing may be awaited between this check and the truncation.
      if (!isStillIdle() || fstatSync(file.fd).size !== stored.offset) return
      await file.truncate()
      this.#restart('')
    })
  }

  /**
   * Moves the cursor to the start of a file that was emptied. Returns a gap if nginx emptied the
   * file, because nginx does so without waiting for the agent to read it.
   */
  #restart(head: string): { gap?: Gap } {
    const { second } = this.cursor
    const wasEmptiedByNginx = head.startsWith('#')
    this.cursor = { head, offset: wasEmptiedByNginx ? HEAD_BYTES + 1 : 0, second }
    this.#stateAtEnd = ''
    const to = Math.floor(Number(head.slice(1)) / 1000)
    return wasEmptiedByNginx && to > 0 ? { gap: { from: Math.min(second, to), to } } : {}
  }

  async #withFile<Result>(
    flags: string,
    use: (file: FileHandle) => Promise<Result>,
  ): Promise<Result> {
    const file = await open(this.#path, flags)
    try {
      return await use(file)
    } finally {
      await file.close()
    }
  }
}

async function readFileHead(file: FileHandle): Promise<string> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0)
  return buffer.toString('latin1', 0, bytesRead)
}
