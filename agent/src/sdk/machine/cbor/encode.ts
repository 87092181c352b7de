import { isDeepStrictEqual } from 'node:util'
import { BadValue, fieldStep, kindOf } from '../bad-value.ts'
import * as cbor from './format.ts'

/** The most levels of objects within objects. It is far below what the stack allows, so that all nodes fail alike. */
export const DEPTH_MAX = 500

const STORABLE = 'use plain objects, arrays, Map, Set, Date, BigInt and Uint8Array'
const LONE_SURROGATE = /\p{Surrogate}/u

export interface EncodeOptions {
  readonly depthMax?: number
  /** The encoder adds each object of the value to this set, and refuses an object that is in it already. */
  readonly earlier?: WeakSet<object> | undefined
  /** Called if the value has two references to one object. */
  readonly onShared?: () => void
  /** Called for the first `Date` or byte array with a named field. Libraries keep caches there, so such a field is no error. */
  readonly onLeftOut?: (problem: string) => void
  /** Writes an object once for each reference to it, and throws `TooLarge` above this size. */
  readonly treeBytesMax?: number
}

class TooLarge extends Error {}

/**
 * @param root its fields begin the paths in errors, and are the first level
 * @throws BadValue
 */
export function encode(root: Record<string, unknown>, options: EncodeOptions = {}): Uint8Array {
  const first = new Encoder(options, null)
  const bytes = first.encode(root)
  // The tag of a shared object comes before it, but only a later reference shows that it is shared.
  if (first.repeated === null) return bytes
  options.onShared?.()
  return new Encoder({ ...options, earlier: undefined }, first.repeated).encode(root)
}

/** Encodes a value that `encode` accepts as if no object were shared. Returns null if that is too large. */
export function encodeAsTree(
  root: Record<string, unknown>,
  treeBytesMax: number,
): Uint8Array | null {
  try {
    return new Encoder({ treeBytesMax }, null).encode(root)
  } catch (error) {
    if (error instanceof TooLarge || error instanceof BadValue) return null
    throw error
  }
}

class Encoder {
  /** The objects that were met more than once. */
  repeated: Set<object> | null = null
  readonly #depthMax: number
  readonly #treeBytesMax: number | undefined
  readonly #earlier: WeakSet<object> | undefined
  /** The objects that an earlier pass has found to be `repeated`. */
  readonly #shared: ReadonlySet<object> | null
  readonly #seen = new Set<object>()
  #onLeftOut: EncodeOptions['onLeftOut']
  #numbers: Map<object, number> | null = null
  readonly #ancestors: object[] = []
  #buffer = Buffer.allocUnsafe(128)
  #length = 0

  constructor(
    { depthMax = DEPTH_MAX, earlier, treeBytesMax, onLeftOut }: EncodeOptions,
    shared: ReadonlySet<object> | null,
  ) {
    this.#earlier = earlier
    this.#onLeftOut = onLeftOut
    this.#depthMax = depthMax
    this.#treeBytesMax = treeBytesMax
    this.#shared = shared
  }

  encode(root: object): Uint8Array {
    this.#object(root)
    return new Uint8Array(this.#buffer.subarray(0, this.#length))
  }

  #value(value: unknown): void {
    if (typeof value === 'string') this.#string(value)
    else if (typeof value === 'number') this.#number(value)
    else if (value === null) this.#byte(cbor.NULL)
    else if (typeof value === 'object') this.#object(value)
    else if (typeof value === 'boolean') this.#byte(value ? cbor.TRUE : cbor.FALSE)
    else if (value === undefined) this.#byte(cbor.UNDEFINED)
    else if (typeof value === 'bigint') this.#bigint(value)
    else this.#refuse(value, ` is ${kindOf(value)}, which cannot be stored; ${STORABLE}`)
  }

  #object(value: object): void {
    const seenBefore = this.#seen.size
    if (this.#treeBytesMax !== undefined) {
      if (this.#length > this.#treeBytesMax) throw new TooLarge()
    } else if (this.#seen.add(value).size === seenBefore) {
      this.#reference(value)
      return
    }
    if (this.#ancestors.length > this.#depthMax) {
      this.#refuse(value, ` is nested more than ${this.#depthMax} levels deep`)
    }
    if (this.#earlier?.has(value)) {
      this.#refuse(value, ' is also kept outside the state, as in a constant; store a copy of it')
    }
    this.#earlier?.add(value)
    if (this.#shared?.has(value)) {
      this.#numbers ??= new Map()
      this.#numbers.set(value, this.#numbers.size)
      this.#head(cbor.TAG, cbor.TAG_SHARED)
    }
    this.#ancestors.push(value)
    this.#content(value)
    this.#ancestors.pop()
  }

  #reference(value: object): void {
    if (this.#ancestors.includes(value)) {
      this.#refuse(value, ' refers to an object that contains it; store an id in its place')
    }
    this.repeated ??= new Set()
    this.repeated.add(value)
    this.#head(cbor.TAG, cbor.TAG_REFERENCE)
    this.#head(cbor.UNSIGNED, this.#numbers?.get(value) ?? 0)
  }

  /** Compares prototypes, because an instance of a subclass would come back without its methods. */
  #content(value: object): void {
    switch (Object.getPrototypeOf(value)) {
      case Object.prototype:
        this.#fields(value as Record<string, unknown>)
        break
      case Array.prototype:
        this.#array(value as unknown[])
        break
      case Date.prototype:
        if (Object.keys(value).length > 0) this.#leaveOutFields()
        this.#head(cbor.TAG, cbor.TAG_DATE)
        this.#number((value as Date).getTime() / 1000)
        break
      case Map.prototype:
        this.#refuseFields(value, 'a Map')
        this.#map(value as Map<unknown, unknown>)
        break
      case Set.prototype:
        this.#refuseFields(value, 'a Set')
        this.#head(cbor.TAG, cbor.TAG_SET)
        this.#head(cbor.ARRAY, (value as Set<unknown>).size)
        for (const member of value as Set<unknown>) this.#value(member)
        break
      case Uint8Array.prototype:
        this.#noteFieldsOfBytes(value as Uint8Array)
        this.#bytes(value as Uint8Array)
        break
      case Buffer.prototype:
        this.#noteFieldsOfBytes(value as Buffer)
        this.#named(cbor.NAMED_BUFFER)
        this.#bytes(value as Buffer)
        break
      case null:
        this.#named(cbor.NAMED_DICTIONARY)
        this.#fields(value as Record<string, unknown>)
        break
      default:
        this.#refuseCurrent(` is ${kindOf(value)}, which cannot be stored; ${STORABLE}`)
    }
  }

  #fields(object: Record<string, unknown>): void {
    if (Object.getOwnPropertySymbols(object).length > 0) {
      this.#refuseCurrent(' has a symbol as a key, which cannot be stored')
    }
    const names = Object.getOwnPropertyNames(object)
    this.#head(cbor.MAP, names.length)
    for (const name of names) {
      const field = Object.getOwnPropertyDescriptor(object, name) as PropertyDescriptor
      if (field.writable === undefined || !field.enumerable) {
        const kind = field.enumerable ? 'a getter or setter' : 'a field that is not enumerable'
        this.#refuseCurrent(`${fieldStep(name)} is ${kind}, which cannot be stored`)
      }
      this.#string(name)
      this.#value(field.value)
    }
  }

  #array(array: readonly unknown[]): void {
    this.#head(cbor.ARRAY, array.length)
    for (let at = 0; at < array.length; at++) {
      const item = array[at]
      if (item === undefined && !(at in array)) {
        this.#refuseCurrent(`[${at}] is a hole in an array, which cannot be stored; use a Map`)
      }
      this.#value(item)
    }
    if (Object.values(array).length > array.length) {
      const step = fieldStep(Object.keys(array)[array.length] as string)
      this.#refuseCurrent(`${step} is a named field of an array, which cannot be stored`)
    }
  }

  #map(map: ReadonlyMap<unknown, unknown>): void {
    this.#head(cbor.TAG, cbor.TAG_MAP)
    this.#head(cbor.MAP, map.size)
    for (const [key, value] of map) {
      this.#value(key)
      this.#value(value)
    }
  }

  #string(text: string): void {
    if (text.length <= cbor.SHORT_MAX && this.#tryAscii(text)) return
    const size = Buffer.byteLength(text)
    if (size !== text.length && LONE_SURROGATE.test(text)) {
      this.#named(cbor.NAMED_UTF16)
      this.#bytes(Buffer.from(text, 'utf16le'))
      return
    }
    this.#head(cbor.TEXT, size)
    const buffer = this.#room(size)
    this.#length += buffer.write(text, this.#length)
  }

  /** For a short string, this loop is several times faster than a call of Node's encoder. */
  #tryAscii(text: string): boolean {
    const buffer = this.#room(1 + text.length)
    let end = this.#length
    buffer[end++] = cbor.TEXT | text.length
    for (let at = 0; at < text.length; at++) {
      const code = text.charCodeAt(at)
      if (code > 0x7f) return false
      buffer[end++] = code
    }
    this.#length = end
    return true
  }

  #number(value: number): void {
    if (Number.isSafeInteger(value) && !Object.is(value, -0)) {
      if (value >= 0) this.#head(cbor.UNSIGNED, value)
      else this.#head(cbor.NEGATIVE, -1 - value)
      return
    }
    this.#byte(cbor.FLOAT64)
    const buffer = this.#room(8)
    // The bits of a computed NaN depend on the processor.
    if (Number.isNaN(value)) buffer.writeBigUInt64BE(0x7ff8n << 48n, this.#length)
    else buffer.writeDoubleBE(value, this.#length)
    this.#length += 8
  }

  #bigint(value: bigint): void {
    this.#head(cbor.TAG, value < 0n ? cbor.TAG_NEGATIVE_BIGINT : cbor.TAG_BIGINT)
    const digits = (value < 0n ? -1n - value : value).toString(16)
    this.#bytes(Buffer.from(digits.length % 2 === 0 ? digits : `0${digits}`, 'hex'))
  }

  #bytes(bytes: Uint8Array): void {
    this.#head(cbor.BYTES, bytes.length)
    this.#room(bytes.length).set(bytes, this.#length)
    this.#length += bytes.length
  }

  /** Writes the tag and the name of a named value. The caller must write the content next. */
  #named(name: string): void {
    this.#head(cbor.TAG, cbor.TAG_NAMED)
    this.#head(cbor.ARRAY, 2)
    this.#string(name)
  }

  #head(major: number, argument: number): void {
    const buffer = this.#room(9)
    const at = this.#length++
    if (argument <= cbor.SHORT_MAX) {
      buffer[at] = major | argument
    } else if (argument < 2 ** 8) {
      buffer[at] = major | 24
      buffer[this.#length++] = argument
    } else if (argument < 2 ** 16) {
      buffer[at] = major | 25
      this.#length = buffer.writeUInt16BE(argument, at + 1)
    } else if (argument < 2 ** 32) {
      buffer[at] = major | 26
      this.#length = buffer.writeUInt32BE(argument, at + 1)
    } else {
      buffer[at] = major | 27
      buffer.writeUInt32BE(Math.floor(argument / 2 ** 32), at + 1)
      this.#length = buffer.writeUInt32BE(argument % 2 ** 32, at + 5)
    }
  }

  #byte(byte: number): void {
    this.#room(1)[this.#length++] = byte
  }

  /** Returns the buffer, with room for `size` more bytes. */
  #room(size: number): Buffer {
    if (this.#length + size > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(2 * this.#length + size)
      this.#buffer.copy(larger, 0, 0, this.#length)
      this.#buffer = larger
    }
    return this.#buffer
  }

  /** Refuses a named field of a `Map` or `Set`, which a mistake such as `map[key] = value` creates. */
  #refuseFields(value: object, kind: string): void {
    const [name] = Object.keys(value)
    if (name === undefined) return
    this.#refuseCurrent(`${fieldStep(name)} is a named field of ${kind}, which cannot be stored`)
  }

  /** Detects named fields by a comparison, because `Object.keys` would list each byte. */
  #noteFieldsOfBytes(bytes: Uint8Array): void {
    if (this.#onLeftOut && !isDeepStrictEqual(bytes, bytes.subarray())) this.#leaveOutFields()
  }

  #leaveOutFields(): void {
    const problem = ' has a named field, which is not stored. That is harmless only for a cache'
    this.#onLeftOut?.(new BadValue(this.#ancestors, problem).message)
    this.#onLeftOut = undefined
  }

  #refuse(value: unknown, problem: string): never {
    throw new BadValue([...this.#ancestors, value], problem)
  }

  #refuseCurrent(problem: string): never {
    throw new BadValue(this.#ancestors, problem)
  }
}
