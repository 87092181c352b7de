/**
 * The encoding of the messages to and from an untrusted child: JSON's values, `undefined` and bytes. A set becomes a list.
 *
 * V8's own format would not do. A few bytes of it can stand for a huge array, or for many references to one object. Its serializer
 * and deserializer also keep each object of a message alive until the next full garbage collection.
 */

import { bufferOf } from '../os/buffers.ts'
import { ByteReader, ByteWriter, DecodeError } from '../pure/bytes.ts'

/** The tag of each of these is its position. */
const CONSTANTS: readonly unknown[] = [undefined, null, false, true]
const TAG = { u32: 4, float: 5, word: 6, latin1: 7, utf16: 8, bytes: 9, list: 10, object: 11 }
/** A *word* is a short text, such as the name of a field. A message spells each once, and then sends its number. */
const WORD_CHARS_MAX = 32
export const BEYOND_LATIN1 = /[\u0100-\uffff]/

/** The result of `machine query` can have half as many. */
export const VALUES_MAX = 2 ** 20
const DEPTH_MAX = 16
/** V8 hashes much longer keys by their length alone, so many of them would take quadratic time. */
const KEY_CHARS_MAX = 8192
/** The memory of a decoded value besides its content, roughly. */
const VALUE_BYTES = 64

export function encodePlain(value: unknown): Uint8Array {
  return new Encoder().write(value, 0).view()
}

/** @returns the value, and the bytes of memory that it counts as. @throws DecodeError */
export function decodePlain(
  bytes: Uint8Array,
  valuesMax = VALUES_MAX,
): { value: unknown; weight: number } {
  const reader = new ByteReader(bytes)
  const decoder = new Decoder(reader, bufferOf(bytes), valuesMax)
  const value = decoder.read(0)
  reader.end()
  return { value, weight: bytes.length + decoder.values * VALUE_BYTES }
}

class Encoder {
  readonly #into = new ByteWriter(2048)
  readonly #words = new Map<string, number>()

  /** What has no encoding, or lies too deep, becomes `undefined`. The `code` of an error can be anything. */
  write(value: unknown, depth: number): ByteWriter {
    const into = this.#into
    if (typeof value === 'string') return this.#writeText(value)
    if (typeof value === 'number')
      return value >>> 0 === value ? into.u8(TAG.u32).u32(value) : into.u8(TAG.float).f64(value)
    if (typeof value !== 'object' || value === null || depth === DEPTH_MAX)
      return into.u8(Math.max(0, CONSTANTS.indexOf(value)))
    if (value instanceof Uint8Array) return into.u8(TAG.bytes).bytes(value)
    if (value instanceof Set) return this.write([...value], depth)
    if (Array.isArray(value)) {
      into.u8(TAG.list).u32(value.length)
      for (const item of value) this.write(item, depth + 1)
      return into
    }
    const keys = Object.keys(value)
    into.u8(TAG.object).u32(keys.length)
    for (const key of keys) {
      this.#writeText(key)
      this.write((value as Record<string, unknown>)[key], depth + 1)
    }
    return into
  }

  #writeText(text: string): ByteWriter {
    const into = this.#into
    const isWord = text.length <= WORD_CHARS_MAX
    const number = isWord ? this.#words.get(text) : undefined
    if (number !== undefined) return into.u8(TAG.word).u32(number)
    if (isWord) this.#words.set(text, this.#words.size)
    if (BEYOND_LATIN1.test(text)) return into.u8(TAG.utf16).bytes(Buffer.from(text, 'utf16le'))
    if (!isWord) return into.u8(TAG.latin1).bytes(Buffer.from(text, 'latin1'))
    // For so few characters, a `Buffer` would cost more than this loop.
    into.u8(TAG.latin1).u32(text.length)
    for (let at = 0; at < text.length; at++) into.u8(text.charCodeAt(at))
    return into
  }
}

class Decoder {
  values = 0
  readonly #reader: ByteReader
  readonly #bytes: Buffer
  readonly #valuesMax: number
  readonly #words: string[] = []

  constructor(reader: ByteReader, bytes: Buffer, valuesMax: number) {
    this.#reader = reader
    this.#bytes = bytes
    this.#valuesMax = valuesMax
  }

  read(depth: number): unknown {
    if (++this.values > this.#valuesMax || depth > DEPTH_MAX)
      throw new DecodeError(`more than ${this.#valuesMax} values or ${DEPTH_MAX} levels`)
    const reader = this.#reader
    const tag = reader.u8()
    if (tag < CONSTANTS.length) return CONSTANTS[tag]
    if (tag === TAG.word) return this.#words[reader.u32()]
    if (tag === TAG.u32) return reader.u32()
    if (tag === TAG.float) return this.#bytes.readDoubleLE(reader.skip(8))
    if (tag === TAG.latin1) return this.#readText('latin1')
    if (tag === TAG.utf16) return this.#readText('utf16le')
    if (tag === TAG.bytes) return reader.bytes()
    if (tag === TAG.list) return this.#readList(depth + 1)
    if (tag === TAG.object) return this.#readObject(depth + 1)
    throw new DecodeError(`the unknown tag ${tag}`)
  }

  #readText(encoding: BufferEncoding): string {
    const start = this.#reader.skip(this.#reader.u32())
    const text = this.#bytes.toString(encoding, start, this.#reader.offset)
    if (text.length <= WORD_CHARS_MAX) this.#words.push(text)
    return text
  }

  #readList(depth: number): unknown[] {
    const items: unknown[] = []
    for (let left = this.#reader.u32(); left > 0; left--) items.push(this.read(depth))
    return items
  }

  #readObject(depth: number): object {
    const object: Record<string, unknown> = {}
    for (let left = this.#reader.u32(); left > 0; left--) {
      const key = this.read(depth)
      const value = this.read(depth)
      if (typeof key === 'string' && key.length <= KEY_CHARS_MAX && key !== '__proto__')
        object[key] = value
    }
    return object
  }
}
