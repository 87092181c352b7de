/** Text, bytes, base64 and URLs, with the functions that Node, Deno and browsers all have. */

/** Text is stored as UTF-8. */
export type Value = string | Uint8Array

/** 64 bits that are stored beside a value. Read as a bigint only if a number would round them. */
export type Flags = number | bigint

/** Undefined and false parameters are left out; true and empty ones have only their name. */
export type Query = Readonly<Record<string, string | number | bigint | boolean | undefined>>

const decoder = new TextDecoder('utf-8', { ignoreBOM: true })

export function decodeText(bytes: Uint8Array): string {
  return decoder.decode(bytes)
}

export function toBytes(value: Value): Uint8Array {
  if (typeof value === 'string') return new TextEncoder().encode(value)
  if (value instanceof Uint8Array) return value
  throw new TypeError(
    `a value must be a string or a Uint8Array, not ${typeof value}; use JSON.stringify`,
  )
}

export function toBase64(value: Value): string {
  return btoa(Array.from(toBytes(value), byte => String.fromCharCode(byte)).join(''))
}

export interface Content {
  /** as text; bytes that are not UTF-8 become U+FFFD */
  readonly value: string
  readonly bytes: Uint8Array
  readonly flags: Flags
}

/** @param flags as `parseRows` returns them */
export function contentOf(base64: string | null, flags: number | string): Content {
  const binary = atob(base64 ?? '')
  const bytes = new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at))
  const exact = Number.isSafeInteger(Number(flags)) ? Number(flags) : BigInt(flags)
  return { value: decodeText(bytes), bytes, flags: exact }
}

/** Like `JSON.parse`, but long flags become strings, so that they are not rounded. */
export function parseRows<T>(text: string): T {
  return JSON.parse(text.replace(/("flags":)(\d{16,})/gi, '$1"$2"')) as T
}

export function withQuery(path: string, query: Query = {}): string {
  const parts = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined || value === false) return []
    const pair = value === true || value === '' ? [name] : [name, String(value)]
    return pair.map(encodeURIComponent).join('=')
  })
  return parts.length === 0 ? path : `${path}${path.includes('?') ? '&' : '?'}${parts.join('&')}`
}

/** Without this check, an undefined variable would name the key `undefined`, or all keys. */
export function checkKey(key: string): string {
  if (typeof key !== 'string') throw new TypeError(`a key must be a string, not ${typeof key}`)
  return key
}

/** Slashes are encoded too, so that no proxy merges those of a key such as `a//b`. */
export function keyPath(key: string): string {
  return `/v1/kv/${encodeURIComponent(checkKey(key))}`
}
