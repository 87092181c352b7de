/** Makes a batch of the differences between the WAL and the file. See sqlite.org/fileformat2.html#the_write_ahead_log. */
import { randomBytes } from 'node:crypto'
import { readSync } from 'node:fs'
import { ByteWriter } from '../../../lib/pure/bytes.ts'
import {
  FRAME_HEADER_BYTES,
  HEADER_BYTES,
  WalChain,
} from '../../../store/engines/sqlite/checksums/wal-reader.ts'
import {
  encodeBatch,
  PAGE_BYTES,
  PART_BYTES,
  PART_PAGES,
  writePatch,
} from '../../shared/database-formats.ts'
import type { UnstoredBatch } from '../machine-state.ts'
import { checksumOf } from './checksums.ts'
import { clearLocalFields, stateBytesOf, usedBytesOf } from './header.ts'
import { FileDamaged, type PageFile } from './page-file.ts'

const FRAME_BYTES = FRAME_HEADER_BYTES + PAGE_BYTES
/** Frames are read so many at a time. Most batches have fewer, and are read once. */
const CHUNK_FRAMES = 512
const chunk = Buffer.alloc(CHUNK_FRAMES * FRAME_BYTES)
const DAMAGED_WAL = 'its WAL has a wrong checksum'

export class WalBatch {
  /** The new checksum of each page that the batch changes. */
  readonly checksums: Map<number, number> = new Map()
  readonly #file: PageFile
  readonly #wal: number
  /** The last frame of each page. */
  readonly #frames = new Map<number, number>()
  /** The pages that do not fit into the batch's own log entry. */
  readonly #further: number[] = []
  readonly #patches = new ByteWriter(2 * PAGE_BYTES)
  readonly #usedBytes: number | null

  /** @param frames as SQLite counts them, so that damage cannot pass for the end of the WAL. @throws FileDamaged */
  constructor(file: PageFile, wal: number, frames: number) {
    this.#file = file
    this.#wal = wal
    if (frames > 0) this.#readFrames(frames)
    for (const [page, frame] of this.#frames) {
      if (this.#patches.length >= PART_BYTES) this.#further.push(page)
      else {
        const content = frames <= CHUNK_FRAMES ? contentInChunk(frame) : this.#readAgain(page)
        writePatch(this.#patches, page, file.read(page), content)
      }
    }
    this.#usedBytes = this.#frames.has(0) ? usedBytesOf(this.#readAgain(0)) : null
    file.requireUntouched()
  }

  /** The size of the patches in the batch's own log entry, without its further parts. */
  get bytes(): number {
    return this.#patches.length
  }

  /**
   * @param timeMs the time of the batch's commands
   * @param resultPages the pages that hold stored results, which do not count towards the limit
   */
  toStore(timeMs: number, resultPages: number): UnstoredBatch {
    const { checksums } = this.#file
    const parts = Math.ceil(this.#further.length / PART_PAGES)
    const attempt = parts === 0 ? '' : randomBytes(8).toString('hex')
    return {
      bytes: encodeBatch({ attempt, parts, patches: this.#patches.view() }),
      // `ms` estimates the time to run the commands again, but other nodes only write these bytes.
      ms: 0,
      ...(this.#usedBytes !== null && { stateBytes: stateBytesOf(this.#usedBytes, resultPages) }),
      database: { base: checksums.digest, digest: checksums.digestWith(this.checksums), timeMs },
    }
  }

  /** @throws FileDamaged */
  part(part: number): Uint8Array {
    const patches = new ByteWriter(PART_BYTES)
    for (const page of this.#further.slice(part * PART_PAGES, (part + 1) * PART_PAGES))
      writePatch(patches, page, this.#file.read(page), this.#readAgain(page))
    return patches.view()
  }

  #readFrames(frames: number): void {
    const chain = new WalChain(this.#read(0, HEADER_BYTES))
    for (let first = 0; first < frames; first += CHUNK_FRAMES)
      this.#readChunk(chain, first, Math.min(CHUNK_FRAMES, frames - first))
    const pages = chunk.readUInt32BE(((frames - 1) % CHUNK_FRAMES) * FRAME_BYTES + 4)
    this.#dropFrom(pages)
  }

  /** Commands often write the same pages, and only the last frame of each needs our checksum. */
  #readChunk(chain: WalChain, first: number, frames: number): void {
    this.#read(offsetOf(first), frames * FRAME_BYTES)
    const lastFrames = new Map<number, number>()
    for (let at = 0; at < frames; at++) {
      const bytes = chunk.subarray(at * FRAME_BYTES, (at + 1) * FRAME_BYTES)
      if (!chain.add(bytes)) throw new FileDamaged(DAMAGED_WAL)
      lastFrames.set(bytes.readUInt32BE(0) - 1, at)
    }
    for (const [page, at] of lastFrames) {
      const content = contentInChunk(at)
      if (page === 0) clearLocalFields(content)
      this.#frames.set(page, first + at)
      this.checksums.set(page, checksumOf(content))
    }
  }

  /** A rollback to a savepoint can leave frames of pages beyond the end of the file. */
  #dropFrom(end: number): void {
    for (const page of this.#frames.keys()) {
      if (page < end) continue
      this.#frames.delete(page)
      this.checksums.delete(page)
    }
  }

  #readAgain(page: number): Buffer {
    const offset = offsetOf(this.#frames.get(page) as number) + FRAME_HEADER_BYTES
    const content = this.#read(offset, PAGE_BYTES)
    if (page === 0) clearLocalFields(content)
    if (checksumOf(content) !== this.checksums.get(page)) throw new FileDamaged(DAMAGED_WAL)
    return content
  }

  /** Reads from the WAL into `chunk`, so the result is valid until the next read. */
  #read(offset: number, length: number): Buffer {
    if (readSync(this.#wal, chunk, 0, length, offset) < length) throw new FileDamaged(DAMAGED_WAL)
    return chunk.subarray(0, length)
  }
}

function offsetOf(frame: number): number {
  return HEADER_BYTES + frame * FRAME_BYTES
}

function contentInChunk(frame: number): Buffer {
  return chunk.subarray(frame * FRAME_BYTES + FRAME_HEADER_BYTES, (frame + 1) * FRAME_BYTES)
}
