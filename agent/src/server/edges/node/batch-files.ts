/**
 * The signed batches that an edge has applied, on disk. It replays them at start, and feeds slow children from them.
 *
 *     0000000000000120.batches   record │ record │ …         the name is the index that the first record continues
 *     record                     checksum u32 │ length u32 │ after f64 │ last f64 │ the signed bytes
 *
 * No batch waits for its fsync, and no damage is an error: all entries are committed, so the parent has them too. What follows a torn
 * or damaged record is simply not there.
 */

import fs from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../../lib/os/clock.ts'
import { syncFile } from '../../../lib/os/files.ts'
import { ByteReader, ByteWriter } from '../../../lib/pure/bytes.ts'
import { crc32c } from '../../../lib/pure/crc32c.ts'
import type { BatchShelf, SignedBatch } from '../feed/feed-api.ts'
import { MemoryBatches } from '../feed/memory-batches.ts'

// Where an edge keeps the batches that it has applied: in `batch-files.ts`, or in memory.

export interface Retention {
  /** The state machine would have the entries up to this one after a power loss. Later ones are always kept. */
  readonly durable: number
  readonly applied: number
  readonly bytesMax: number
  readonly ageMsMax: number
}

export interface BatchStore extends BatchShelf {
  /** Their size on disk. */
  readonly bytes: number
  /** @param after the last entry of the batch before; they may overlap. @throws the error of the disk; call `clear` then */
  append(batch: SignedBatch, after: number): void
  /** At start: the batches that continue the log after this entry without a gap. */
  replay(after: number): AsyncIterable<SignedBatch> | Iterable<SignedBatch>
  /** At start, after `replay`: forgets batches that could not be reached from `index`. */
  endAt(index: number): void
  /** Removes the oldest batches. */
  trim(retention: Retention): void
  clear(): void
  close(): void
}

/** For an edge with the setting `in_memory`. It keeps batches by their size only. */
export class BatchesInMemory extends MemoryBatches implements BatchStore {
  /** None on disk. */
  readonly bytes = 0

  append(batch: SignedBatch): void {
    this.add(batch)
  }

  replay(): readonly SignedBatch[] {
    return []
  }

  endAt(): void {}

  trim(): void {}

  close(): void {}
}

/** Small enough to be read as a whole, so that no index of the records is needed. */
const FILE_BYTES = 1024 * 1024
/** A file is deleted as a whole, so it must not span too much time. */
const FILE_MS = 86_400_000
/** A power loss takes back the batches of about this time. */
const SYNC_MS = 1_000
const FILE_NAME = /^(\d{16})\.batches$/
const CHECKSUM_BYTES = 4
const HEAD_BYTES = 24

interface BatchFile {
  /** The file has the entries after this one, up to `after` of the next file. */
  readonly after: number
  bytes: number
  /** Unix ms */
  changedAt: number
}

export class BatchFiles implements BatchStore {
  readonly #directory: string
  readonly #clock: Clock
  readonly #unsynced = new Set<BatchFile>()
  /** oldest first */
  #files: BatchFile[]
  /** The newest file, if this process has created it. After a restart a new one begins, so a torn end never matters. */
  #open: { readonly fd: number; readonly file: BatchFile; readonly since: number } | null = null

  /** Creates the directory if it is missing. */
  constructor(directory: string, clock: Clock) {
    this.#directory = directory
    this.#clock = clock
    fs.mkdirSync(directory, { recursive: true, mode: 0o700 })
    const names = fs.readdirSync(directory).filter(name => FILE_NAME.test(name))
    this.#files = names.sort().map(name => {
      const { size, mtimeMs } = fs.statSync(join(directory, name))
      return { after: Number.parseInt(name, 10), bytes: size, changedAt: mtimeMs }
    })
  }

  get bytes(): number {
    return this.#files.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  oldest(): number | null {
    return this.#files[0]?.after ?? null
  }

  append(batch: SignedBatch, after: number): void {
    const now = this.#clock.clusterMs()
    const open = this.#open
    if (open && (open.file.bytes >= FILE_BYTES || now - open.since >= FILE_MS)) this.close()
    this.#open ??= this.#create(after, now)
    const record = encodeRecord(batch)
    fs.writeFileSync(this.#open.fd, record)
    this.#open.file.bytes += record.length
    this.#open.file.changedAt = now
    if (this.#unsynced.size === 0) this.#clock.after(SYNC_MS, () => this.#sync())
    this.#unsynced.add(this.#open.file)
  }

  async read(after: number, bytesMax: number): Promise<readonly SignedBatch[]> {
    const file = this.#files.findLast(each => each.after <= after)
    if (file === undefined) return []
    const content = await readFile(this.#pathOf(file)).catch(() => new Uint8Array(0))
    const found = batchesAfter(decodeRecords(content), after, bytesMax)
    if (found.length === 0) this.#dropFirst(this.#files.indexOf(file) + 1)
    return found
  }

  /** Unlike `read` it deletes nothing: the last file may end anywhere. */
  async *replay(after: number): AsyncGenerator<SignedBatch> {
    let reached = after
    const first = this.#files.findLastIndex(file => file.after <= after)
    for (const file of first === -1 ? [] : this.#files.slice(first)) {
      if (file.after > reached) return
      const content = await readFile(this.#pathOf(file)).catch(() => new Uint8Array(0))
      for (const batch of batchesAfter(decodeRecords(content), reached, Number.POSITIVE_INFINITY)) {
        yield batch
        reached = batch.last
      }
    }
  }

  trim({ durable, applied, bytesMax, ageMsMax }: Retention): void {
    const oldestAt = this.#clock.clusterMs() - ageMsMax
    let { bytes } = this
    let count = 0
    for (const file of this.#files) {
      const last = this.#files[count + 1]?.after ?? applied
      if (last > durable || (bytes <= bytesMax && file.changedAt >= oldestAt)) break
      bytes -= file.bytes
      count++
    }
    this.#dropFirst(count)
  }

  endAt(index: number): void {
    if ((this.#files.at(-1)?.after ?? 0) > index) this.clear()
  }

  clear(): void {
    this.#dropFirst(this.#files.length)
  }

  close(): void {
    if (this.#open !== null) fs.closeSync(this.#open.fd)
    this.#open = null
  }

  #create(after: number, now: number) {
    const file = { after, bytes: 0, changedAt: now }
    const fd = fs.openSync(this.#pathOf(file), 'w', 0o600)
    this.#files = [...this.#files.filter(other => other.after !== after), file]
    return { fd, file, since: now }
  }

  #sync(): void {
    // A file may have been removed meanwhile.
    for (const file of this.#unsynced) syncFile(this.#pathOf(file)).catch(() => {})
    this.#unsynced.clear()
  }

  #dropFirst(count: number): void {
    if (count === this.#files.length) this.close()
    for (const file of this.#files.splice(0, count)) fs.rmSync(this.#pathOf(file), { force: true })
  }

  #pathOf({ after }: BatchFile): string {
    return join(this.#directory, `${String(after).padStart(16, '0')}.batches`)
  }
}

/** As `BatchShelf.read`. @param batches in order, each continuing the one before */
function batchesAfter(
  batches: readonly SignedBatch[],
  after: number,
  bytesMax: number,
): SignedBatch[] {
  const found: SignedBatch[] = []
  let bytes = 0
  for (let at = batches.findLastIndex(({ last }) => last <= after) + 1; at < batches.length; at++) {
    const batch = batches[at] as SignedBatch
    bytes += batch.bytes.length
    if (found.length === 0 ? batch.after > after : bytes > bytesMax) break
    found.push(batch)
  }
  return found
}

function encodeRecord({ after, last, bytes }: SignedBatch): Uint8Array {
  const writer = new ByteWriter(HEAD_BYTES + bytes.length)
  writer.u32(0).u32(bytes.length).f64(after).f64(last).raw(bytes)
  writer.setU32(0, crc32c(writer.view(), CHECKSUM_BYTES))
  return writer.view()
}

/** Ends before the first record that is incomplete or damaged. */
function decodeRecords(content: Uint8Array): SignedBatch[] {
  const batches: SignedBatch[] = []
  for (let at = 0; at + HEAD_BYTES <= content.length;) {
    const reader = new ByteReader(content, at)
    const checksum = reader.u32()
    const length = reader.u32()
    const end = at + HEAD_BYTES + length
    if (end > content.length || checksum !== crc32c(content, at + CHECKSUM_BYTES, end)) break
    batches.push({ after: reader.f64(), last: reader.f64(), bytes: reader.raw(length) })
    at = end
  }
  return batches
}
