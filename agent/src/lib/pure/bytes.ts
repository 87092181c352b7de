/** Bytes from a disk or a peer that do not follow their format. Bad input, not a bug of this program. */
export class DecodeError extends Error {
  override readonly name = 'DecodeError'
}

/** `decode(bytes)`, or null if the bytes do not follow the format. */
export function decodeOrNull<T>(decode: (bytes: Uint8Array) => T, bytes: Uint8Array): T | null {
  try {
    return decode(bytes)
  } catch (error) {
    if (error instanceof DecodeError) return null
    throw error
  }
}

/** @throws DecodeError unless `value` is an integer in [0, 2^53) */
export function asCount(value: number): number {
  if (!Number.isSafeInteger(value) || value < 0)
    throw new DecodeError(`${value} is not an integer from 0 to 2^53 - 1`)
  return value
}

/** Memory that many writers share: allocating a buffer would be most of the cost of a short one. */
interface Slab {
  readonly bytes: Uint8Array
  readonly view: DataView
}

const SLAB_BYTES = 32 * 1024
/** A writer that needs more gets a slab of its own. */
const SHARED_BYTES_MAX = SLAB_BYTES / 8

let shared = slabOf(SLAB_BYTES)
/** offset of the first free byte in `shared` */
let taken = 0

function slabOf(size: number): Slab {
  const bytes = new Uint8Array(size)
  return { bytes, view: new DataView(bytes.buffer) }
}

/** Appends numbers (little-endian), strings and byte strings to a growing buffer. */
export class ByteWriter {
  #slab: Slab
  /** The writer's part of the slab is [#start, #end). */
  #start: number
  #end: number
  /** offset of the next byte in the slab */
  #at: number

  constructor(capacity = 256) {
    if (capacity > SHARED_BYTES_MAX) {
      this.#slab = slabOf(capacity)
      this.#start = 0
    } else {
      if (taken + capacity > SLAB_BYTES) {
        shared = slabOf(SLAB_BYTES)
        taken = 0
      }
      this.#slab = shared
      this.#start = taken
      taken += capacity
    }
    this.#end = this.#start + capacity
    this.#at = this.#start
  }

  get length(): number {
    return this.#at - this.#start
  }

  u8(value: number): this {
    const at = this.#reserve(1) // may replace the slab
    this.#slab.view.setUint8(at, value)
    return this
  }

  u32(value: number): this {
    const at = this.#reserve(4) // may replace the slab
    this.#slab.view.setUint32(at, value, true)
    return this
  }

  /** An integer below 2^53, such as an index, a term or a time. */
  f64(value: number): this {
    const at = this.#reserve(8) // may replace the slab
    this.#slab.view.setFloat64(at, value, true)
    return this
  }

  raw(value: Uint8Array): this {
    const at = this.#reserve(value.length)
    this.#slab.bytes.set(value, at)
    return this
  }

  /** Length (u32), then the bytes. */
  bytes(value: Uint8Array): this {
    return this.u32(value.length).raw(value)
  }

  /** Length (u8), then the text: at most 255 characters of printable ASCII, such as a node id. */
  ascii(text: string): this {
    if (text.length > 255)
      throw new RangeError(
        `text of ${text.length} characters, the limit is 255: ${text.slice(0, 40)}…`,
      )
    this.u8(text.length)
    for (let i = 0; i < text.length; i++) this.u8(text.charCodeAt(i) & 0x7f)
    return this
  }

  /** Skips 4 bytes for a number that is known later. Returns their offset for `setU32`. */
  reserveU32(): number {
    return this.#reserve(4) - this.#start
  }

  setU32(offset: number, value: number): void {
    this.#slab.view.setUint32(this.#start + offset, value, true)
  }

  /** A view of the bytes written so far. The next write may change it. */
  view(): Uint8Array {
    return new Uint8Array(this.#slab.bytes.buffer, this.#start, this.length)
  }

  /** Returns the offset in the slab at which `size` bytes may be written. */
  #reserve(size: number): number {
    if (this.#at + size > this.#end) this.#grow(size)
    const at = this.#at
    this.#at = at + size
    return at
  }

  #grow(size: number): void {
    const { length } = this
    // The free room stays free, or the field after a long value would copy that value once more.
    const old = this.#end - this.#start
    const capacity = old + Math.max(old, size)
    const bigger = slabOf(capacity)
    bigger.bytes.set(this.view())
    this.#slab = bigger
    this.#start = 0
    this.#end = capacity
    this.#at = length
  }
}

/**
 * Reads the format of `ByteWriter`, never beyond the end of the bytes.
 * Every method throws DecodeError if the bytes do not follow the format.
 */
export class ByteReader {
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #at: number

  constructor(bytes: Uint8Array, at = 0) {
    this.#bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    this.#at = at
  }

  get offset(): number {
    return this.#at
  }

  get remaining(): number {
    return this.#bytes.length - this.#at
  }

  u8(): number {
    return this.#view.getUint8(this.skip(1))
  }

  /** Reads a byte that must be `value`, such as a version. `what` names it in the error. */
  expect(value: number, what: string): void {
    const found = this.u8()
    if (found !== value) throw new DecodeError(`${what} ${found}, expected ${value}`)
  }

  u32(): number {
    return this.#view.getUint32(this.skip(4), true)
  }

  /** An integer in [0, 2^53). */
  f64(): number {
    return asCount(this.#view.getFloat64(this.skip(8), true))
  }

  raw(length: number): Uint8Array {
    const start = this.skip(length)
    return this.#bytes.subarray(start, start + length)
  }

  /** A view of the input, not a copy. */
  bytes(): Uint8Array {
    return this.raw(this.u32())
  }

  ascii(): string {
    const bytes = this.raw(this.u8())
    let text = ''
    for (const byte of bytes) {
      if (byte < 0x21 || byte > 0x7e)
        throw new DecodeError(`byte ${byte} in a text is not printable ASCII`)
      text += String.fromCharCode(byte)
    }
    return text
  }

  /** @throws DecodeError if unread bytes are left */
  end(): void {
    if (this.remaining !== 0) throw new DecodeError(`${this.remaining} bytes after the end`)
  }

  /** Goes past so many bytes. Returns the offset of the first. */
  skip(size: number): number {
    if (size > this.remaining)
      throw new DecodeError(`the last ${size - this.remaining} bytes are missing`)
    const start = this.#at
    this.#at += size
    return start
  }
}
