/** Puts the API's errors at the fields that they name. */
import { capitalize } from '../lib/format.ts'
import type { PlacedField } from './fields.ts'

/** By the path of the field. The path '' has what concerns no single field. */
export type Faults = ReadonlyMap<string, string>

/** `limit "login": ` */
const SUBJECT = /^\w+ "(?:[^"\\]|\\.)*["…]: /
/** `rate: …`, `rate "5": …` or `rate is missing` */
const NAMED = /^([\w.-]+)(?::\s*| (?=is missing|["\d[{-]|true:|false:))(.*)$/s
const QUOTED = /^"(?:[^"\\]|\\.)*"/

export function faultsOf(message: string, fields: readonly PlacedField[]): Faults {
  const faults = new Map<string, string>()
  let path = ''
  for (const part of message.replace(SUBJECT, '').split('; ')) {
    // A part that names no field continues the one before it.
    const [own = path, text = part] = placeOf(part, fields) ?? []
    path = own
    faults.set(path, faults.has(path) ? `${faults.get(path)}; ${text}` : capitalize(text))
  }
  return faults
}

function placeOf(part: string, fields: readonly PlacedField[]): [string, string] | null {
  const [, name = '', text = ''] = NAMED.exec(part) ?? []
  const named =
    fields.findLast(({ path }) => `${name}.`.startsWith(`${path}.`)) ??
    fields.find(({ path }) => path.startsWith(`${name}.`))
  if (named) return [named.path, text === 'is missing' ? 'this is missing' : plain(text, named)]
  const [quoted] = QUOTED.exec(part) ?? []
  const holder = quoted && fields.findLast(({ value }) => JSON.stringify(value)?.includes(quoted))
  return holder ? [holder.path, part] : null
}

/** The reader sees the value above the message. */
function plain(text: string, { value }: PlacedField): string {
  const repeated = `${JSON.stringify(value)}: `
  return (text.startsWith(repeated) ? text.slice(repeated.length) : text)
    .replace(/^Invalid input: expected number.*/, 'must be a number')
    .replace(/^Invalid input: expected int.*/, 'must be a whole number')
}

/** A valid change that looks like a mistake. The form offers to make it anyway. */
export class Overridable extends Error {}
