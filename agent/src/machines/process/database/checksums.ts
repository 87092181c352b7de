/**
 * A checksum for each page, and their *digest*, which names the content of the whole file. The head stores the digest, so
 * these functions never change.
 */
import { crc32 } from 'node:zlib'
import { PAGE_BYTES } from '../../shared/database-formats.ts'

const OF_ZEROS = crc32(Buffer.alloc(PAGE_BYTES))

/** Returns 0 for a page of zeros, which thus equals a page that was never written. */
export function checksumOf(content: Uint8Array): number {
  return crc32(content) ^ OF_ZEROS
}

/** The exclusive or of a hash of each page's number and checksum. So a change costs the same in a file of any size. */
class Digest {
  high = 0
  low = 0

  /** Adds a page, or removes it again. */
  toggle(page: number, checksum: number): void {
    if (checksum === 0) return
    this.high ^= mix(checksum ^ mix(2 * page + 1))
    this.low ^= mix(checksum ^ mix(2 * page + 2))
  }

  toString(): string {
    return `${(this.high >>> 0).toString(16)}-${(this.low >>> 0).toString(16)}`
  }
}

/** A permutation of 32 bits, with the constants of MurmurHash3. */
function mix(value: number): number {
  const once = Math.imul(value ^ (value >>> 16), 0x85ebca6b)
  const twice = Math.imul(once ^ (once >>> 13), 0xc2b2ae35)
  return twice ^ (twice >>> 16)
}

export class Checksums {
  /** The checksum of each page, by its number. The table may be longer or shorter than the file. */
  table: Int32Array
  readonly #digest = new Digest()

  constructor(table: Int32Array = new Int32Array(0)) {
    this.table = table
    for (let page = 0; page < table.length; page++) this.#digest.toggle(page, this.get(page))
  }

  get digest(): string {
    return this.#digest.toString()
  }

  get(page: number): number {
    return this.table[page] ?? 0
  }

  set(page: number, checksum: number): void {
    if (page >= this.table.length) {
      const longer = new Int32Array(Math.ceil(1.25 * (page + 1)))
      longer.set(this.table)
      this.table = longer
    }
    this.#digest.toggle(page, this.get(page))
    this.#digest.toggle(page, checksum)
    this.table[page] = checksum
  }

  /** Returns the digest that the file would have if these pages had these checksums. */
  digestWith(changed: ReadonlyMap<number, number>): string {
    const digest = Object.assign(new Digest(), this.#digest)
    for (const [page, checksum] of changed) {
      digest.toggle(page, this.get(page))
      digest.toggle(page, checksum)
    }
    return digest.toString()
  }
}
