/** Text, bytes, base64 and URLs, with the functions that Node, Deno and browsers all have. */
import { checkArguments } from './arguments.ts'

/** Text is stored as UTF-8. */
export type Value = string | Uint8Array

/** 64 bits that are stored beside a value. Read as a bigint only if a number would round them. */
export type Flags = number | bigint

/** Undefined and false parameters are left out; true and empty ones have only their name. */
export type Query = Readonly<Record<string, string | number | bigint | boolean | undefined>>

const decoder = new TextDecoder('utf-8', { ignoreBOM: true })
const exactDecoder = new TextDecoder('utf-8', { ignoreBOM: true, fatal: true })

export function decodeText(bytes: Uint8Array): string {
  return decoder.decode(bytes)
}

/** Returns null if the bytes are not UTF-8. */
export function exactText(bytes: Uint8Array): string | null {
  try {
    return exactDecoder.decode(bytes)
  } catch {
    return null
  }
}

/** UTF-8 would put U+FFFD in the place of half a character. */
function checkText(text: string, name: string): string {
  if (!/\p{Surrogate}/u.test(text)) return text
  throw new TypeError(`${name} has half of a surrogate pair; call toWellFormed() on it`)
}

export function toBytes(value: Value): Uint8Array {
  if (typeof value === 'string') return new TextEncoder().encode(checkText(value, 'the value'))
  if (value instanceof Uint8Array) return value
  throw new TypeError(
    `a value must be a string or a Uint8Array, not ${typeof value}; use JSON.stringify`,
  )
}

export function toBase64(value: Value): string {
  return btoa(Array.from(toBytes(value), byte => String.fromCharCode(byte)).join(''))
}

export interface Content {
  /** as text. Reading it throws if the value is not UTF-8; use `bytes` then */
  readonly value: string
  readonly bytes: Uint8Array
  readonly flags: Flags
}

/**
 * Add fields to the result with `Object.assign`, since a spread would lose a `value` that throws.
 * @param flags as `parseRows` returns them
 */
export function contentOf(base64: string | null, flags: number | string): Content {
  const binary = atob(base64 ?? '')
  const bytes = new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at))
  const exact = Number.isSafeInteger(Number(flags)) ? Number(flags) : BigInt(flags)
  const value = exactText(bytes)
  if (value !== null) return { value, bytes, flags: exact }
  // The field is not enumerable, so that the entry can be printed and copied.
  return Object.defineProperty({ bytes, flags: exact }, 'value', { get: refuseText }) as Content
}

function refuseText(this: { readonly key?: string }): never {
  const owner = this.key === undefined ? '' : ` of ${JSON.stringify(this.key)}`
  throw new TypeError(`the value${owner} is not UTF-8 text; read the field bytes in its place`)
}

/** Like `JSON.parse`, but long flags become strings, so that they are not rounded. */
export function parseRows<T>(text: string): T {
  return JSON.parse(text.replace(/("flags":)(\d{16,})/gi, '$1"$2"')) as T
}

export function withQuery(path: string, query: Query = {}): string {
  const parts = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined || value === false) return []
    const pair = value === true || value === '' ? [name] : [name, urlText(value, `query.${name}`)]
    return pair.map(encodeURIComponent).join('=')
  })
  return parts.length === 0 ? path : `${path}${path.includes('?') ? '&' : '?'}${parts.join('&')}`
}

/** A value as the text of a URL. @throws TypeError if the text would not have the value */
export function urlText(value: unknown, name: string): string {
  checkArguments(value, name)
  if (value instanceof Date) return value.toISOString()
  if (typeof value !== 'object') return checkText(String(value), name)
  throw new TypeError(`${name} goes into a URL, so it must be a string or a number`)
}

/** Without this check, an undefined variable would name the key `undefined`, or all keys. */
export function checkKey(key: string): string {
  if (typeof key !== 'string') throw new TypeError(`a key must be a string, not ${typeof key}`)
  return checkText(key, 'the key')
}

/** Slashes are encoded too, so that no proxy merges those of a key such as `a//b`. */
export function keyPath(key: string): string {
  return `/v1/kv/${encodeURIComponent(checkKey(key))}`
}
