/**
 * The batches and snapshots of a state machine with a database. All of this is stored data. Pages are counted from 0.
 *
 *     batch       u8 format, ascii attempt, u32 number of further parts, patches
 *     its parts   patches
 *     patch       u32 page, any number of (u32 offset << 16 | length, bytes), u32 0
 *     snapshot    its part 0 is the list of the file's parts, by their hashes, as JSON. Each of those is deflated
 */
import { hash } from 'node:crypto'
import { promisify } from 'node:util'
import { deflateRaw, deflateRawSync } from 'node:zlib'
import { ByteReader, ByteWriter } from '../../lib/pure/bytes.ts'

export const PAGE_BYTES = 4096
/** The file and large batches travel in parts of so many pages. */
export const PART_PAGES = 128
export const PART_BYTES = PART_PAGES * PAGE_BYTES
/** The name of the file in the directory of a database. */
export const DATA_FILE = 'data.sqlite'

const BATCH_FORMAT = 2
const WORD_BYTES = 4
const SHORT_RANGE_BYTES = 64
const PAGE_WORDS = PAGE_BYTES / WORD_BYTES

export interface PatchBatch {
  /** A batch with parts has a random id here, because two leaders may try to store a batch with the same number. */
  readonly attempt: string
  readonly parts: number
  readonly patches: Uint8Array
}

export function encodeBatch({ attempt, parts, patches }: PatchBatch): Uint8Array {
  const writer = new ByteWriter(patches.length + 64)
  return writer.u8(BATCH_FORMAT).ascii(attempt).u32(parts).raw(patches).view()
}

/** @throws DecodeError */
export function decodeBatch(bytes: Uint8Array): PatchBatch {
  const reader = new ByteReader(bytes)
  reader.expect(BATCH_FORMAT, 'format of a batch')
  return { attempt: reader.ascii(), parts: reader.u32(), patches: reader.raw(reader.remaining) }
}

/** Writes what turns `before` into `after`. Both must begin at a multiple of four bytes. */
export function writePatch(into: ByteWriter, page: number, before: Buffer, after: Buffer): void {
  const old = new Int32Array(before.buffer, before.byteOffset, PAGE_WORDS)
  const next = new Int32Array(after.buffer, after.byteOffset, PAGE_WORDS)
  into.u32(page)
  for (let word = 0; word < PAGE_WORDS; word++) {
    if (old[word] === next[word]) continue
    const start = word * WORD_BYTES
    while (word < PAGE_WORDS && old[word] !== next[word]) word++
    const end = word * WORD_BYTES
    into.u32((start << 16) | (end - start))
    // Most ranges have a few words, for which a view would cost more than the copy.
    if (end - start > SHORT_RANGE_BYTES) into.raw(after.subarray(start, end))
    else for (let at = start; at < end; at += WORD_BYTES) into.u32(after.readUInt32LE(at))
  }
  into.u32(0)
}

/** @param contentOf returns the content of a page, which is then changed in place */
export function applyPatches(patches: Uint8Array, contentOf: (page: number) => Buffer): void {
  const reader = new ByteReader(patches)
  while (reader.remaining > 0) {
    const content = contentOf(reader.u32())
    for (let range = reader.u32(); range !== 0; range = reader.u32())
      content.set(reader.raw(range & 0xffff), range >>> 16)
  }
}

export function hashOfPart(content: Uint8Array): string {
  return hash('sha256', content).slice(0, 32)
}

/** Deflating a photo saves nothing, and takes ten times as long as storing it. So a sample of each page decides. */
export function packPart(content: Buffer): Promise<Buffer> {
  const sampleOf = (page: number) => content.subarray((page + 0.5) * PAGE_BYTES).subarray(0, 128)
  const sample = Buffer.concat(Array.from({ length: PART_PAGES }, (_, page) => sampleOf(page)))
  const shrinks = deflateRawSync(sample, { level: 1 }).length < 0.97 * sample.length
  return promisify(deflateRaw)(content, { level: shrinks ? 1 : 0, chunkSize: PART_BYTES / 4 })
}

export function decodePartList(bytes: Uint8Array): string[] {
  return JSON.parse(new TextDecoder().decode(bytes))
}

/** Where a part of the file is stored, for all snapshots that have it. */
export function filePartFolder(database: string, hash: string): string {
  return `${database}/part/${hash}`
}

/** Where the parts of a batch are stored. They sort beside it, and so are deleted with it. */
export function batchPartsFolder(database: string, sequence: number, attempt: string): string {
  return `${database}/batch/${String(sequence).padStart(16, '0')}-${attempt}`
}
