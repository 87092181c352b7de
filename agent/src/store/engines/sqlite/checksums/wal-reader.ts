import { type FileHandle, open, truncate } from 'node:fs/promises'
import { endianness } from 'node:os'
import { codeOf, readError, readFully, UnreadableFile } from '../../../../lib/os/files.ts'
import { pageChecksum, stableHeaderChecksum } from './page-checksums.ts'

/** Path of the WAL of a database. */
export function walOf(file: string): string {
  return `${file}-wal`
}

/** The two salts in the header of a WAL, in hex. They change each time the WAL starts over. */
export type WalId = string

/**
 * The valid part of a WAL: complete transactions before the first wrong byte. SQLite reads no more
 * either.
 */
export interface WalState {
  /** null if there is no WAL, or SQLite would ignore it */
  readonly id: WalId | null
  readonly frames: number
  /** size of the database after the last frame */
  readonly pages: number
}

export const HEADER_BYTES = 32
export const FRAME_HEADER_BYTES = 24
/** Read and verified at once; between two chunks the event loop is free. */
const CHUNK_BYTES_MIN = 256 * 1024
const CHUNK_BYTES_MAX = 16 * 1024 * 1024
const MAGIC = 0x377f0682
const HOST_IS_LITTLE = endianness() === 'LE'
const NO_WAL = { id: null, frames: 0, pages: 0 } as const

type Checksum = readonly [number, number]
type OnPage = (page: number, checksum: number) => void

/**
 * Reads a WAL as SQLite's recovery does (sqlite.org/fileformat2.html#the_write_ahead_log) and
 * continues where it stopped. SQLite may write meanwhile. Opening and closing this file is safe,
 * because SQLite's locks are on other files.
 */
export class WalReader {
  readonly #file: string
  readonly #pageBytes: number
  #state: WalState = NO_WAL
  /** running checksum after the last complete transaction */
  #checksum: Checksum = [0, 0]
  /** The disk cannot read the WAL behind its valid part. SQLite would fail there. */
  #endsUnreadable = false
  #lastTransaction: readonly number[] = []

  /** @param file path of the WAL */
  constructor(file: string, pageBytes: number) {
    this.#file = file
    this.#pageBytes = pageBytes
  }

  get state(): WalState {
    return this.#state
  }

  /** Numbers of the pages that the last complete transaction changed. */
  get lastTransaction(): readonly number[] {
    return this.#lastTransaction
  }

  /**
   * Reads the frames that were added since the last call.
   * @param onPage called with each page of a complete transaction and its checksum; after page 1
   *   also with 0 and `stableHeaderChecksum`
   */
  async readNew(onPage: OnPage): Promise<WalState> {
    const handle = await openIfExists(this.#file)
    if (handle === null) {
      this.#state = NO_WAL
      return NO_WAL
    }
    this.#endsUnreadable = false
    try {
      await this.#readFrames(handle, onPage)
    } catch (error) {
      if (!(readError(this.#file, error) instanceof UnreadableFile)) throw error
      this.#endsUnreadable = true
    } finally {
      await handle.close()
    }
    return this.#state
  }

  /**
   * Truncates the WAL to its valid part if the disk cannot read the rest. Wrong bytes there would have
   * the same effect: SQLite ignores them and everything behind them. It must not have the file open.
   */
  async cutUnreadable(): Promise<void> {
    if (!this.#endsUnreadable) return
    const { id, frames } = this.#state
    const frameBytes = FRAME_HEADER_BYTES + this.#pageBytes
    await truncate(this.#file, id === null ? 0 : HEADER_BYTES + frames * frameBytes)
    this.#endsUnreadable = false
  }

  async #readFrames(handle: FileHandle, onPage: OnPage): Promise<void> {
    const header = Buffer.alloc(HEADER_BYTES)
    const bytesRead = await readFully(handle, this.#file, { into: header, position: 0 })
    const initial = bytesRead === HEADER_BYTES ? this.#readHeader(header) : null
    if (initial === null) {
      this.#state = NO_WAL
      return
    }
    const salts = header.subarray(16, 24)
    const id = salts.toString('hex')
    if (id !== this.#state.id) {
      this.#state = { id, frames: 0, pages: 0 }
      this.#checksum = initial
    }
    const frameBytes = FRAME_HEADER_BYTES + this.#pageBytes
    const chunks = new Chunks(frameBytes)
    const parser = new FrameParser(salts, new WalChain(header, this.#checksum))
    // What is written from now on is left for the next call, or this one might never end.
    const { size } = await handle.stat()
    for (let next = this.#state.frames; HEADER_BYTES + next * frameBytes < size;) {
      const at = HEADER_BYTES + next * frameBytes
      const chunk = chunks.next()
      const frames = await this.#fill(handle, { chunk, frameBytes, at })
      chunks.onFilled()
      if (frames === 0) return
      for (let frame = 0; frame < frames; frame++) {
        const bytes = chunk.subarray(frame * frameBytes, (frame + 1) * frameBytes)
        if (!parser.add(bytes)) return
        next += 1
        if (parser.pages === 0) continue
        this.#lastTransaction = parser.commit(onPage)
        this.#state = { id, frames: next, pages: parser.pages }
        this.#checksum = parser.chain.checksum
      }
    }
  }

  /**
   * Reads frames into `chunk` and returns how many. A read ends early at the end of the file and
   * before a sector that the disk cannot read; only a further read tells which of the two it was.
   */
  async #fill(
    handle: FileHandle,
    {
      chunk,
      frameBytes,
      at,
    }: { readonly chunk: Buffer; readonly frameBytes: number; readonly at: number },
  ): Promise<number> {
    const { bytesRead } = await handle.read(chunk, 0, chunk.length, at)
    if (bytesRead >= frameBytes) return Math.floor(bytesRead / frameBytes)
    const into = chunk.subarray(0, frameBytes)
    return (await readFully(handle, this.#file, { into, position: at })) === frameBytes ? 1 : 0
  }

  /**
   * Returns the checksum that the first frame continues, or null if SQLite would ignore this WAL.
   */
  #readHeader(header: Buffer): Checksum | null {
    const magic = header.readUInt32BE(0)
    if (magic !== MAGIC && magic !== MAGIC + 1) return null
    if (header.readUInt32BE(8) !== this.#pageBytes) return null
    const sum = checksum(header.subarray(0, 24), magic === MAGIC, [0, 0])
    return sum[0] === header.readUInt32BE(24) && sum[1] === header.readUInt32BE(28) ? sum : null
  }
}

/**
 * Sizes the reads so that verifying them takes a quarter to half as long as the rest of a turn of the event loop. With a fixed
 * size, a writer that adds more than that in each turn would make every checkpoint longer than the one before, and
 * WAL and Raft log would fill the disk.
 */
class Chunks {
  readonly #frameBytes: number
  #bytes = CHUNK_BYTES_MIN
  #buffer = Buffer.alloc(0)
  #askedAt = 0
  #filledAt = 0

  constructor(frameBytes: number) {
    this.#frameBytes = frameBytes
  }

  next(): Buffer {
    const now = performance.now()
    const waitedMs = this.#filledAt - this.#askedAt
    const workedMs = now - this.#filledAt
    if (waitedMs > 4 * workedMs) this.#bytes = Math.min(this.#bytes * 2, CHUNK_BYTES_MAX)
    else if (waitedMs < 2 * workedMs) this.#bytes = Math.max(this.#bytes / 2, CHUNK_BYTES_MIN)
    this.#askedAt = now
    const length = Math.ceil(this.#bytes / this.#frameBytes) * this.#frameBytes
    if (length > this.#buffer.length) this.#buffer = Buffer.allocUnsafe(length)
    return this.#buffer.subarray(0, length)
  }

  onFilled(): void {
    this.#filledAt = performance.now()
  }
}

/** The checksum that runs through the frames of a WAL. */
export class WalChain {
  readonly #little: boolean
  checksum: Checksum

  /** @param from that of the frame before; default: that of the header */
  constructor(header: Buffer, from?: Checksum) {
    this.#little = header.readUInt32BE(0) === MAGIC
    this.checksum = from ?? [header.readUInt32BE(24), header.readUInt32BE(28)]
  }

  /** @returns false if the next frame has a wrong checksum */
  add(frame: Buffer): boolean {
    const head = checksum(frame.subarray(0, 8), this.#little, this.checksum)
    const sum = checksum(frame.subarray(FRAME_HEADER_BYTES), this.#little, head)
    if (sum[0] !== frame.readUInt32BE(16) || sum[1] !== frame.readUInt32BE(20)) return false
    this.checksum = sum
    return true
  }
}

/** Verifies frames and collects the pages of a transaction until it is complete. */
class FrameParser {
  readonly #salts: Uint8Array
  readonly chain: WalChain
  #changed: [page: number, checksum: number][] = []
  /** size of the database if the last frame ended a transaction, else 0 */
  pages = 0

  constructor(salts: Uint8Array, chain: WalChain) {
    this.#salts = salts
    this.chain = chain
  }

  /** @returns false if the frame is not valid: the WAL ends before it */
  add(frame: Buffer): boolean {
    const number = frame.readUInt32BE(0)
    if (number === 0 || frame.compare(this.#salts, 0, 8, 8, 16) !== 0) return false
    if (!this.chain.add(frame)) return false
    const page = frame.subarray(FRAME_HEADER_BYTES)
    this.pages = frame.readUInt32BE(4)
    this.#changed.push([number, pageChecksum(page, number)])
    if (number === 1) this.#changed.push([0, stableHeaderChecksum(page)])
    return true
  }

  /** @returns numbers of the changed pages */
  commit(onPage: OnPage): number[] {
    const changed = this.#changed
    for (const [page, checksum] of changed) onPage(page, checksum)
    this.#changed = []
    return changed.map(([page]) => page)
  }
}

/** SQLite's checksum. @param bytes offset and length are multiples of 8 */
function checksum(bytes: Uint8Array, little: boolean, [from0, from1]: Checksum): Checksum {
  const words = new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / 4)
  // The byte order differs only if the file comes from a host of another architecture.
  const read = little === HOST_IS_LITTLE ? words : words.map(swapBytes)
  let sum0 = from0 | 0
  let sum1 = from1 | 0
  let at = 0
  // Unrolled four times: measured, this is five times as fast.
  for (const end = read.length - 7; at < end; at += 8) {
    sum0 = (sum0 + (read[at] as number) + sum1) | 0
    sum1 = (sum1 + (read[at + 1] as number) + sum0) | 0
    sum0 = (sum0 + (read[at + 2] as number) + sum1) | 0
    sum1 = (sum1 + (read[at + 3] as number) + sum0) | 0
    sum0 = (sum0 + (read[at + 4] as number) + sum1) | 0
    sum1 = (sum1 + (read[at + 5] as number) + sum0) | 0
    sum0 = (sum0 + (read[at + 6] as number) + sum1) | 0
    sum1 = (sum1 + (read[at + 7] as number) + sum0) | 0
  }
  for (; at < read.length; at += 2) {
    sum0 = (sum0 + (read[at] as number) + sum1) | 0
    sum1 = (sum1 + (read[at + 1] as number) + sum0) | 0
  }
  return [sum0 >>> 0, sum1 >>> 0]
}

function swapBytes(word: number): number {
  const bytes = Buffer.alloc(4)
  bytes.writeInt32LE(word)
  return bytes.readInt32BE()
}

async function openIfExists(path: string): Promise<FileHandle | null> {
  try {
    return await open(path, 'r')
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return null
    throw error
  }
}
