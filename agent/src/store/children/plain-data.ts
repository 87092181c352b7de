/**
 * The encoding of an untrusted child's messages: JSON's values, `undefined` and bytes. A set becomes a list. V8's own format would not do, since
 * a few bytes of it can stand for a huge array, or for many references to one object.
 */
import { ByteReader, ByteWriter, DecodeError } from '../../shared/lib/bytes.ts'
import { bufferOf } from '../../shared/os/buffers.ts'

/** The tag of each of these is its position. */
const CONSTANTS: readonly unknown[] = [undefined, null, false, true]
const TAG = { u32: 4, float: 5, word: 6, latin1: 7, utf16: 8, bytes: 9, list: 10, object: 11 }
/** What `ByteWriter.ascii` takes, and writes faster than a `Buffer` does. */
const WORD = /^[!-~]{0,24}$/
export const BEYOND_LATIN1 = /[\u0100-\uffff]/

/** The result of `machine query` can have half as many. */
const VALUES_MAX = 2 ** 20
const DEPTH_MAX = 16
/** V8 hashes much longer keys by their length alone, so many of them would take quadratic time. */
const KEY_CHARS_MAX = 8192
/** The memory of a decoded value besides its content, roughly. */
const VALUE_BYTES = 64

export function encodePlain(value: unknown): Uint8Array {
  return write(new ByteWriter(1024), value, 0).view()
}

/** What has no encoding, or lies too deep, becomes `undefined`. The `code` of an error can be anything. */
function write(into: ByteWriter, value: unknown, depth: number): ByteWriter {
  if (typeof value === 'string') return writeText(into, value)
  if (typeof value === 'number')
    return value >>> 0 === value ? into.u8(TAG.u32).u32(value) : into.u8(TAG.float).f64(value)
  if (typeof value !== 'object' || value === null || depth === DEPTH_MAX)
    return into.u8(Math.max(0, CONSTANTS.indexOf(value)))
  if (value instanceof Uint8Array) return into.u8(TAG.bytes).bytes(value)
  if (value instanceof Set) return write(into, [...value], depth)
  if (Array.isArray(value)) {
    into.u8(TAG.list).u32(value.length)
    for (const item of value) write(into, item, depth + 1)
    return into
  }
  const keys = Object.keys(value)
  into.u8(TAG.object).u32(keys.length)
  for (const key of keys) write(writeText(into, key), Reflect.get(value, key), depth + 1)
  return into
}

function writeText(into: ByteWriter, text: string): ByteWriter {
  if (WORD.test(text)) return into.u8(TAG.word).ascii(text)
  if (BEYOND_LATIN1.test(text)) return into.u8(TAG.utf16).bytes(Buffer.from(text, 'utf16le'))
  return into.u8(TAG.latin1).bytes(Buffer.from(text, 'latin1'))
}

/** @returns the value, and the bytes of memory that it counts as. @throws DecodeError */
export function decodePlain(bytes: Uint8Array): { value: unknown; weight: number } {
  const reader = new ByteReader(bytes)
  let values = 0
  const read = (depth: number): unknown => {
    if (++values > VALUES_MAX || depth > DEPTH_MAX)
      throw new DecodeError(`more than ${VALUES_MAX} values or ${DEPTH_MAX} levels`)
    return readValue(reader, () => read(depth + 1))
  }
  const value = read(0)
  reader.end()
  return { value, weight: bytes.length + values * VALUE_BYTES }
}

function readValue(reader: ByteReader, readInner: () => unknown): unknown {
  const tag = reader.u8()
  if (tag < CONSTANTS.length) return CONSTANTS[tag]
  if (tag === TAG.word) return reader.ascii()
  if (tag === TAG.u32) return reader.u32()
  if (tag === TAG.float) return bufferOf(reader.raw(8)).readDoubleLE()
  if (tag === TAG.latin1) return bufferOf(reader.bytes()).toString('latin1')
  if (tag === TAG.utf16) return bufferOf(reader.bytes()).toString('utf16le')
  if (tag === TAG.bytes) return reader.bytes()
  if (tag === TAG.list) return readList(reader.u32(), readInner)
  if (tag === TAG.object) return readObject(reader.u32(), readInner)
  throw new DecodeError(`the unknown tag ${tag}`)
}

function readList(length: number, read: () => unknown): unknown[] {
  const items: unknown[] = []
  while (items.length < length) items.push(read())
  return items
}

function readObject(fields: number, read: () => unknown): object {
  const object: Record<string, unknown> = {}
  for (let field = 0; field < fields; field++) {
    const key = read()
    const value = read()
    if (typeof key === 'string' && key.length <= KEY_CHARS_MAX && key !== '__proto__')
      object[key] = value
  }
  return object
}
