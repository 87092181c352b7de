/**
 * Tables of any size in nginx's own configuration.
 *
 * A `map` cannot be one: its keys ignore case and have at most 46 bytes, and nginx warns about a few hundred of them, unless
 * directives that belong to the operator enlarge its hashes. So three `split_clients` hash the key to three bytes of an
 * address, and a `geo` gives that address a value. Values of a `geo` have no variables, so users' text stays text.
 *
 * Different keys may have the same address. Each user of a table says what it does about that.
 */

import { ROW_BYTES_MAX, WORD_BYTES_MAX } from '../../model/rules/compiled.ts'
import {
  block,
  type Directive,
  directive,
  jsVar,
  map,
  rows,
  type Statements,
  VOLATILE,
} from './directives.ts'
import { type Value, variable, verbatim } from './values.ts'

/** Hashes with more places take longer, because nginx searches them from the first. */
const PLACES_MAX = 256
const ROW_PLACES = 64
const PARTS_MAX = ROW_BYTES_MAX / WORD_BYTES_MAX
const SHARES_PER_LINE = 16

/** A regular expression for exactly the bytes of this text. */
export function literal(text: string | Buffer): string {
  const hex = (byte: string): string => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`
  return Buffer.from(text)
    .toString('latin1')
    .replace(/[^\w/-]/g, hex)
}

/** Makes nginx compute a variable at each use, whichever directive defines it afterwards. */
function uncached(name: string): Directive {
  return map('', name, [VOLATILE])
}

/** Defines a variable that is computed at each use. `js_var` does that faster than a `map`. */
export function computed(name: string, value: Value): Statements {
  return [uncached(name), jsVar(name, value)]
}

/** Defines the variable `name` as one of the values, by the hash of `subject`. */
export function split(subject: Value, name: string, values: readonly string[]): Statements {
  const percent = (Math.floor(10_000 / values.length) / 100).toFixed(2)
  const shares = () =>
    values.map((value, at) => [at < values.length - 1 ? `${percent}%` : '*', value] as const)
  return [
    uncached(name),
    block('split_clients', [subject, variable(name)], [rows(shares, SHARES_PER_LINE)]),
  ]
}

/** Which of its values `split` gives for a subject of these two parts. */
export function placeOf(salt: string, key: Buffer, places: number): number {
  const width = Math.floor((Math.floor(10_000 / places) * 0xffffffff) / 10_000)
  return Math.min(places - 1, Math.floor(murmur2(salt, key) / width))
}

/** The way from a key to an address. */
export class KeyHash {
  readonly #name: string
  readonly #key: string
  readonly #salts: readonly string[]
  readonly #places: number

  /**
   * @param name of its variables: at most five characters, because longer ones crowd nginx's variables_hash
   * @param addresses how many it should have; it has at most 2²⁴
   * @param attempt another number gives other addresses
   * @param key the variable that has it
   */
  constructor(name: string, addresses: number, attempt = 0, key = '$raft_key') {
    this.#key = key
    this.#name = name
    this.#places = Math.min(PLACES_MAX, Math.max(2, Math.ceil(Math.cbrt(addresses))))
    this.#salts = ['a', 'bb', 'ccc'].map(salt => `${attempt || ''}${salt}`)
  }

  /** The first three bytes. */
  addressOf(key: string | Buffer): string {
    const bytes = Buffer.from(key)
    return this.#salts.map(salt => placeOf(salt, bytes, this.#places)).join('.')
  }

  /**
   * Defines the variable `result` as the value for the key, or as empty.
   * @param values by whole address
   * @param last the last byte of the address, which may be a variable
   */
  table(
    result: string,
    values: ReadonlyMap<string, string> | readonly (readonly [string, string])[],
    last = '0',
  ): Statements {
    const name = this.#name
    const places = Array.from({ length: this.#places }, (_, at) => String(at))
    function* ranges(): Iterable<readonly [string, string]> {
      for (const [address, value] of values) yield [`${address}-${address}`, value]
    }
    return [
      ...this.#salts.flatMap((salt, at) =>
        split(verbatim(salt + this.#key), `${name}${at}`, places),
      ),
      ...computed(name, verbatim(`$${name}0.$${name}1.$${name}2.${last}`)),
      uncached(result),
      block('geo', [variable(name), variable(result)], [directive('ranges'), rows(ranges)]),
    ]
  }
}

/**
 * Rows that njs reads by their names (njs/src/rules/table.ts). The rows of one address are one text, `\rNAME\tTEXT…`, in
 * parts that are numbered by the last byte of the address. A part begins with `+` if another follows, else with `.`.
 * @param result the table's variable, without `$`
 * @param name see `KeyHash`
 * @param given without `\r` and `\t`
 * @throws Error if a row is too long
 */
export function rowTable(
  result: string,
  name: string,
  given: Iterable<readonly [name: string, text: string]>,
): Statements {
  const hash = new KeyHash(name, ROW_PLACES ** 3)
  const texts = new Map<string, string>()
  for (const [row, text] of given) {
    if (/[\r\t\0]/.test(row + text)) throw new Error(`the row ${row} has a control character`)
    const address = hash.addressOf(row)
    texts.set(address, `${texts.get(address) ?? ''}\r${row}\t${text}`)
  }
  const values = [...texts].flatMap(([address, text]) => {
    const parts = partsOf(text)
    if (parts.length > PARTS_MAX) {
      const row = text.slice(1, text.indexOf('\t'))
      throw new Error(`the rules at "${row}" take more than ${ROW_BYTES_MAX} bytes`)
    }
    return parts.map(
      (part, at) => [`${address}.${at}`, (at < parts.length - 1 ? '+' : '.') + part] as const,
    )
  })
  return hash.table(result, values, '$raft_part')
}

function partsOf(text: string): string[] {
  if (Buffer.byteLength(text) <= WORD_BYTES_MAX) return [text]
  const bytes = Buffer.from(text)
  const parts: string[] = []
  for (let start = 0, end = 0; start < bytes.length; start = end) {
    end = start + WORD_BYTES_MAX
    // Not within a character.
    while (((bytes[end] ?? 0) & 0xc0) === 0x80) end--
    parts.push(bytes.toString('utf8', start, end))
  }
  return parts
}

const MIX = 0x5bd1e995
let scratch = Buffer.alloc(256)

/** MurmurHash2 with the seed 0, as `split_clients` has it. */
function murmur2(salt: string, key: Buffer): number {
  const length = salt.length + key.length
  if (scratch.length < length) scratch = Buffer.alloc(2 * length)
  for (let at = 0; at < salt.length; at++) scratch[at] = salt.charCodeAt(at)
  scratch.set(key, salt.length)
  let hash = length
  const whole = length - (length % 4)
  for (let at = 0; at < whole; at += 4) {
    const word = Math.imul(scratch.readInt32LE(at), MIX)
    hash = Math.imul(hash, MIX) ^ Math.imul(word ^ (word >>> 24), MIX)
  }
  if (whole < length) hash = Math.imul(hash ^ scratch.readUIntLE(whole, length - whole), MIX)
  hash = Math.imul(hash ^ (hash >>> 13), MIX)
  return (hash ^ (hash >>> 15)) >>> 0
}

/** Joins regular expressions by `|` into as few as have at most about `charsMax` characters each. */
export function alternations(expressions: Iterable<string>, charsMax: number): string[] {
  const lists: string[] = []
  for (const expression of expressions) {
    const last = lists.at(-1)
    if (last === undefined || last.length + expression.length > charsMax) lists.push(expression)
    else lists[lists.length - 1] = `${last}|${expression}`
  }
  return lists
}

/** nginx ignores the case of ASCII letters only. */
export function asciiLowerCase(text: string): string {
  return text.replace(/[A-Z]+/g, letters => letters.toLowerCase())
}
