import { ByteReader, ByteWriter } from '../../../lib/pure/bytes.ts'
import type { EntryChanges } from '../../api/kv/change.ts'
import type { KeptFields } from '../../api/kv/row.ts'
import { readEntryChanges, writeEntryChanges, writeFastSetChange } from './change-codec.ts'

/** Enough for some hundreds of small changes. An entry that is larger gets a segment of its own. */
const SEGMENT_BYTES = 64 * 1024

/**
 * Consecutive entries of the change feed, encoded in one buffer. As objects, each entry would be
 * about a dozen, which survive young garbage collections and are marked again in every full one.
 * Written bytes never change, so views of them stay valid.
 *
 * An entry is addressed by its slot: 0 is the first entry ever added to the segment.
 */
export class ChangeSegment {
  readonly buffer: Buffer
  readonly #writer: ByteWriter
  /** by slot: index of the entry, offset of its end, and its size in the sense of `ChangeFeed` */
  readonly #indexes: number[] = []
  readonly #ends: number[] = []
  readonly #sizes: number[] = []
  /** slots of the entries that begin or renew a lifetime */
  readonly #expiringSlots: number[] = []
  #firstSlot = 0
  /** by slot; filled by `read` */
  #decoded: (EntryChanges | undefined)[] = []

  /** @param bytes that the first entry needs */
  constructor(bytes: number) {
    this.#writer = new ByteWriter(Math.max(SEGMENT_BYTES, bytes))
    this.buffer = Buffer.from(this.#writer.view().buffer)
  }

  /** Slot of the oldest entry that was not dropped. */
  get firstSlot(): number {
    return this.#firstSlot
  }

  /** The slot after the last entry. */
  get endSlot(): number {
    return this.#indexes.length
  }

  /** Index of the last entry. */
  get lastIndex(): number {
    return this.#indexes.at(-1) ?? 0
  }

  /** Number of bytes written to `buffer`. */
  get length(): number {
    return this.#writer.length
  }

  hasSpaceFor(bytes: number): boolean {
    return this.#writer.length + bytes <= this.buffer.length
  }

  indexAt(slot: number): number {
    return this.#indexes[slot] ?? Number.POSITIVE_INFINITY
  }

  sizeAt(slot: number): number {
    return this.#sizes[slot] ?? 0
  }

  /** Offset in `buffer` at which the entry begins. */
  byteOffsetOf(slot: number): number {
    return slot === 0 ? 0 : (this.#ends[slot - 1] ?? this.length)
  }

  add(entry: EntryChanges, size: number): void {
    if (entry.lifetimes.length > 0) this.#expiringSlots.push(this.endSlot)
    writeEntryChanges(this.#writer, entry)
    this.#addSlot(entry.index, size)
  }

  /** Adds a fast-path set. The command is the last that is written, so it ends at `length`. */
  addFastSet(index: number, command: Uint8Array, kept: KeptFields, size: number): void {
    writeFastSetChange(this.#writer, index, command, kept)
    this.#addSlot(index, size)
  }

  /** Drops the oldest entry. @returns its size */
  dropOldest(): number {
    const size = this.sizeAt(this.#firstSlot)
    this.#decoded[this.#firstSlot] = undefined
    this.#firstSlot += 1
    return size
  }

  /** Returns the slot of the first entry after `index`; `endSlot` if there is none. */
  slotAfter(index: number): number {
    let low = this.#firstSlot
    let high = this.endSlot
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.indexAt(middle) > index) high = middle
      else low = middle + 1
    }
    return low
  }

  /** Decodes an entry. Keeps the object for the next reader, until `dropDecoded`. */
  read(slot: number): EntryChanges {
    const decoded = this.#decoded[slot]
    if (decoded !== undefined) return decoded
    const entry = readEntryChanges(new ByteReader(this.buffer, this.byteOffsetOf(slot)))
    this.#decoded[slot] = entry
    return entry
  }

  /** Returns the entries after `index` that begin or renew a lifetime. */
  expiringAfter(index: number): EntryChanges[] {
    const from = this.slotAfter(index)
    return this.#expiringSlots.filter(slot => slot >= from).map(slot => this.read(slot))
  }

  /** Frees the decoded objects. */
  dropDecoded(): void {
    this.#decoded = []
  }

  #addSlot(index: number, size: number): void {
    this.#indexes.push(index)
    this.#ends.push(this.length)
    this.#sizes.push(size)
  }
}
