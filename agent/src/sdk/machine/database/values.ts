/** Values on their way to SQLite and back. The driver alone would change some of them in silence. */
import { mayBeRoundedId } from '../../client/arguments.ts'
import { isPlainObject } from '../bad-value.ts'

const HALF_CHARACTER = /\p{Surrogate}/u

/** An argument of a statement: one value, a list of values, or values by name. */
export function toParameter(given: unknown, convert: typeof toSql): unknown {
  if (Array.isArray(given)) return given.map(convert)
  if (!isPlainObject(given)) return convert(given)
  return Object.fromEntries(Object.entries(given).map(([name, value]) => [name, convert(value)]))
}

/** Like `toSql`, but refuses a number that may be a rounded 64-bit id. */
export function toExactSql(value: unknown): unknown {
  if (typeof value !== 'number' || !mayBeRoundedId(value)) return toSql(value)
  throw new TypeError(
    `a parameter is ${value}, beyond 2^53, where numbers are rounded; pass a bigint or a string`,
  )
}

export function toSql(value: unknown): unknown {
  // The driver binds each number as REAL, so a TEXT column would get "5.0".
  if (Number.isSafeInteger(value)) return BigInt(value as number)
  if (Number.isNaN(value))
    throw new TypeError('a parameter is NaN, which SQLite would store as NULL')
  if (typeof value === 'string' && HALF_CHARACTER.test(value))
    throw new TypeError(
      'a parameter has half of a surrogate pair, which UTF-8 cannot store; call toWellFormed() on it',
    )
  // Version 13 of the driver aborts the process for a DataView, and takes a Float16Array as empty.
  if (ArrayBuffer.isView(value) && !(value instanceof Uint8Array))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  return value
}

/** Turns each bigint of a value, a row or a list of rows into a number, if that is exact. Changes its argument. */
export function fromSql(value: unknown): unknown {
  if (typeof value === 'bigint') {
    const number = Number(value)
    return Number.isSafeInteger(number) ? number : value
  }
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
  if (Array.isArray(value)) return value.map(fromSql)
  const row = value as Record<string, unknown>
  for (const column of Object.keys(row)) row[column] = fromSql(row[column])
  return row
}
