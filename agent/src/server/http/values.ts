/** Parsing of values that several of Consul's routes take in their query or JSON body. */

import { meantBy } from '../../lib/os/nearest.ts'
import { quote } from '../../platform/http/reply.ts'

const UINT64_END = 1n << 64n

/** A decimal number below 2^53. Null if malformed. */
export function parseWholeNumber(text: string): number | null {
  const value = /^[0-9]{1,16}$/.test(text) ? Number(text) : Number.NaN
  return Number.isSafeInteger(value) ? value : null
}

/** A decimal number below 2^64, such as the flags of a key. Null if malformed. */
export function parseUint64(text: string): bigint | null {
  if (!/^[0-9]{1,20}$/.test(text)) return null
  const value = BigInt(text)
  return value < UINT64_END ? value : null
}

/**
 * The fields of a JSON object by their names in lower case, since Consul ignores case in names.
 * If two names differ only in case, the last one counts. Empty if `value` is not an object.
 */
export function fieldsByLowerCaseName(value: unknown): ReadonlyMap<string, unknown> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return new Map()
  return new Map(Object.entries(value).map(([name, field]) => [name.toLowerCase(), field]))
}

/** The fields with these names, whatever their case in `value`; the result has the case of `names`. */
export function pickFields(value: unknown, names: readonly string[]): object {
  const fields = fieldsByLowerCaseName(value)
  return Object.fromEntries(
    names.flatMap(name => {
      const lower = name.toLowerCase()
      return fields.has(lower) ? [[name, fields.get(lower)]] : []
    }),
  )
}

/** The error for a field that is probably misspelt, so that its value would be ignored. Null: there is none. */
export function misspeltField(value: unknown, names: readonly string[]): string | null {
  const lower = names.map(name => name.toLowerCase())
  for (const name of fieldsByLowerCaseName(value).keys()) {
    const at = lower.includes(name) ? -1 : lower.indexOf(meantBy(name, lower) ?? '')
    if (at !== -1) return `unknown field ${quote(name)}; did you mean ${names[at]}?`
  }
  return null
}

/** False if a JSON escape such as `\ud800` left half a surrogate pair, which UTF-8 cannot encode. */
export function isWellFormed(text: string): boolean {
  return !/\p{Surrogate}/u.test(text)
}
