/** The options of a benchmark are a table. The key `valueBytes` is the option `--value-bytes`. */

import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { parseLine, UsageError } from '../lib/command-line.ts'

/** @throws RangeError with a text that follows the option's name */
type Parse<Value> = (text: string) => Value

interface Option<Value> {
  /** null: the option takes no value */
  readonly parse: Parse<Value> | null
  readonly otherwise: Value
}

export type Values<Table> = {
  readonly [Key in keyof Table]: Table[Key] extends Option<infer Value> ? Value : never
}

export const COMMON_HELP = `  --open-peers          no TLS between the members (default: TLS, as after raft-nginx init)
  --data DIR            parent of the data directory; must be on a real disk (default: .cluster/)
  --keep                keep the data directory with all logs

Environment:
  NGINX_PROGRAM         nginx to measure (default: the installed one if it has njs 0.8 or later, else that of Debian 13)
  NGINX_JS_ENGINE       qjs runs the scripts with QuickJS`

export const FLAG: Option<boolean> = { parse: null, otherwise: false }

export function option<Value>(parse: Parse<Value>, otherwise: NoInfer<Value>): Option<Value> {
  return { parse, otherwise }
}

export function optional<Value>(parse: Parse<Value>): Option<Value | null> {
  return { parse, otherwise: null }
}

/** The options that `inSession` needs. */
export function commonOptions(basePort: number) {
  return {
    basePort: option(whole(1, 65_000), basePort),
    openPeers: FLAG,
    data: optional(String),
    keep: FLAG,
  }
}

export function positive(text: string): number {
  const value = Number(text)
  if (value > 0 && Number.isFinite(value)) return value
  throw new RangeError(`${text} is not a positive number`)
}

export function whole(min = 1, max = 1_000_000_000): Parse<number> {
  return text => {
    const value = Number.parseFloat(text)
    if (value === Number(text) && Number.isInteger(value) && value >= min && value <= max)
      return value
    throw new RangeError(`${text} is not a whole number from ${min} to ${max}`)
  }
}

/** @param successors what replaces each name that an earlier release had */
export function oneOf<const Name extends string>(
  names: readonly Name[],
  successors: Readonly<Record<string, string>> = {},
): Parse<Name> {
  return text => {
    if (Object.hasOwn(successors, text))
      throw new RangeError(`${text} was removed; use ${successors[text]}`)
    const found = names.find(name => name === text)
    if (found === undefined) throw new RangeError(`${text} is not one of ${names.join(', ')}`)
    return found
  }
}

/** Values that are separated by commas. */
export function listOf<Value>(
  parse: Parse<Value>,
  { mayBeEmpty = false } = {},
): Parse<readonly Value[]> {
  return text => (mayBeEmpty && text === '' ? [] : text.split(',').map(each => parse(each.trim())))
}

/** @throws UsageError that names the option */
export function readOptions<Table extends Record<string, Option<unknown>>>(
  table: Table,
  args: readonly string[],
): Values<Table> {
  const rows = Object.entries(table).map(([key, row]) => ({
    ...row,
    key,
    name: key.replace(/[A-Z]/g, letter => `-${letter.toLowerCase()}`),
  }))
  const types = rows.map(
    ({ name, parse }) => [name, { type: parse ? 'string' : 'boolean' }] as const,
  )
  const { values } = parseLine({ args: [...args], options: Object.fromEntries(types) })
  const read = ({ name, parse, otherwise }: (typeof rows)[number]): unknown => {
    const given = values[name]
    try {
      return typeof given === 'string' ? parse?.(given) : (given ?? otherwise)
    } catch (error) {
      throw new UsageError(`--${name}: ${messageOf(error)}`)
    }
  }
  return Object.fromEntries(rows.map(row => [row.key, read(row)])) as Values<Table>
}
