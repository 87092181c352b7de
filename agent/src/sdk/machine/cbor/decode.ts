import * as cbor from './format.ts'

/** Field names repeat, and a comparison costs less than a new string. The slot follows from a name's length and its first and last byte. */
const recentNames = new Array<string>(1024).fill('')

/**
 * Reads what `encode` wrote. The result shares no memory with `bytes`.
 * @throws Error for other bytes
 */
export function decode(bytes: Uint8Array): Record<string, unknown> {
  return new Decoder(bytes).decode()
}

class Decoder {
  readonly #buffer: Buffer
  readonly #shared: unknown[] = []
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  }

  decode(): Record<string, unknown> {
    const root = this.#fields({}, this.#expect(cbor.MAP))
    if (this.#at < this.#buffer.length) this.#fail()
    return root
  }

  #value(): unknown {
    const first = this.#byte()
    switch (first & 0xe0) {
      case cbor.UNSIGNED:
        return this.#argument(first)
      case cbor.NEGATIVE:
        return -1 - this.#argument(first)
      case cbor.BYTES:
        return new Uint8Array(this.#slice(this.#argument(first)))
      case cbor.TEXT:
        return this.#text(this.#argument(first))
      case cbor.ARRAY:
        return this.#array(this.#argument(first))
      case cbor.MAP:
        return this.#fields({}, this.#argument(first))
      case cbor.TAG:
        return this.#tagged(this.#argument(first))
      default:
        return this.#simple(first)
    }
  }

  #simple(first: number): unknown {
    if (first === cbor.FLOAT64) return this.#buffer.readDoubleBE(this.#skip(8))
    if (first === cbor.TRUE || first === cbor.FALSE) return first === cbor.TRUE
    if (first === cbor.NULL) return null
    return first === cbor.UNDEFINED ? undefined : this.#fail()
  }

  #tagged(tag: number): unknown {
    switch (tag) {
      case cbor.TAG_DATE:
        return dateOf(this.#value() as number)
      case cbor.TAG_BIGINT:
        return this.#bigint()
      case cbor.TAG_NEGATIVE_BIGINT:
        return -1n - this.#bigint()
      case cbor.TAG_NAMED:
        return this.#named()
      case cbor.TAG_SHARED: {
        // A shared object has a lower number than the shared objects inside it.
        const number = this.#shared.push(undefined) - 1
        this.#shared[number] = this.#value()
        return this.#shared[number]
      }
      case cbor.TAG_REFERENCE:
        return this.#shared[this.#expect(cbor.UNSIGNED)] ?? this.#fail()
      case cbor.TAG_SET:
        return new Set(this.#array(this.#expect(cbor.ARRAY)))
      case cbor.TAG_MAP:
        return this.#map(this.#expect(cbor.MAP))
      default:
        return this.#fail()
    }
  }

  #named(): unknown {
    const name = this.#expect(cbor.ARRAY) === 2 ? this.#value() : null
    if (name === cbor.NAMED_BUFFER) return Buffer.from(this.#byteString())
    if (name === cbor.NAMED_UTF16) return this.#byteString().toString('utf16le')
    if (name !== cbor.NAMED_DICTIONARY) this.#fail()
    return this.#fields(Object.create(null), this.#expect(cbor.MAP))
  }

  #fields(object: Record<string, unknown>, count: number): Record<string, unknown> {
    for (let left = count; left > 0; left--) {
      setField(object, this.#name(), this.#value())
    }
    return object
  }

  #name(): string {
    const buffer = this.#buffer
    const size = (buffer[this.#at] ?? 0) - cbor.TEXT
    const start = this.#at + 1
    const slot = (size * 961 + (buffer[start] ?? 0) * 31 + (buffer[start + size - 1] ?? 0)) & 1023
    const recent = recentNames[slot] as string
    if (size === recent.length && isAsciiAt(buffer, start, recent)) {
      this.#at = start + size
      return recent
    }
    const name = this.#value()
    if (typeof name !== 'string') this.#fail()
    if (name.length <= cbor.SHORT_MAX) recentNames[slot] = name
    return name
  }

  #array(count: number): unknown[] {
    if (count > this.#buffer.length) this.#fail()
    // `push` would reserve 17 places for a short array.
    const array = new Array<unknown>(count)
    for (let at = 0; at < count; at++) array[at] = this.#value()
    return array
  }

  #map(count: number): Map<unknown, unknown> {
    const map = new Map<unknown, unknown>()
    for (let left = count; left > 0; left--) map.set(this.#value(), this.#value())
    return map
  }

  #text(size: number): string {
    return this.#buffer.toString(undefined, this.#skip(size), this.#at)
  }

  #bigint(): bigint {
    return BigInt(`0x0${this.#byteString().toString('hex')}`)
  }

  #byteString(): Buffer {
    return this.#slice(this.#expect(cbor.BYTES))
  }

  /** Reads a head of this major type, and returns its argument. */
  #expect(major: number): number {
    const first = this.#byte()
    return (first & 0xe0) === major ? this.#argument(first) : this.#fail()
  }

  #argument(first: number): number {
    const info = first & 0x1f
    if (info <= cbor.SHORT_MAX) return info
    if (info > 27) this.#fail()
    let argument = 0
    for (let left = 1 << (info - 24); left > 0; left--) argument = argument * 256 + this.#byte()
    return argument
  }

  #byte(): number {
    return this.#buffer[this.#at++] ?? this.#fail()
  }

  #slice(size: number): Buffer {
    return this.#buffer.subarray(this.#skip(size), this.#at)
  }

  /** Returns where the skipped bytes begin. */
  #skip(size: number): number {
    if (this.#at + size > this.#buffer.length) this.#fail()
    this.#at += size
    return this.#at - size
  }

  #fail(): never {
    throw new Error(`these bytes were not written by defineMachine: see byte ${this.#at}`)
  }
}

/** An assignment to `__proto__` would change the prototype. */
export function setField(object: Record<string, unknown>, name: string, value: unknown): void {
  if (name !== '__proto__') object[name] = value
  else {
    const field = { value, enumerable: true, writable: true, configurable: true }
    Object.defineProperty(object, name, field)
  }
}

function isAsciiAt(buffer: Buffer, start: number, text: string): boolean {
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code > 0x7f || code !== buffer[start + at]) return false
  }
  return true
}

/** Rounds the fraction alone: `seconds * 1000` can miss the millisecond of a far date. */
function dateOf(seconds: number): Date {
  const whole = Math.floor(seconds)
  return new Date(whole * 1000 + Math.round((seconds - whole) * 1000))
}
