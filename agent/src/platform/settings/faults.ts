import type { z } from 'zod'
import { nearest, withSameWords } from '../../lib/os/nearest.ts'
import { shapeAt } from './settings.ts'

/** One error in the configuration. */
export interface Fault {
  readonly path: readonly PropertyKey[]
  /** Continues a sentence that begins with the path: "must be …", "is missing". */
  readonly problem: string
}

const EXPECTED: Readonly<Record<string, string>> = {
  array: 'a list',
  boolean: 'true or false',
  int: 'a whole number',
  number: 'a whole number',
  object: 'an object',
  string: 'text',
}

/** All spaces but the usual one, and control characters. */
const INVISIBLE = /(?! )[\p{C}\p{Z}]/gu

/** One fault for each text that contains an invisible character, which a text copied from a web page may have. */
export function invisibleCharacters(
  value: unknown,
  path: readonly PropertyKey[] = [],
): readonly Fault[] {
  if (typeof value === 'string') {
    if (escapeInvisible(value) === value) return []
    return [{ path, problem: `contains an invisible character: ${show(value)}` }]
  }
  if (typeof value !== 'object' || value === null) return []
  return Object.entries(value).flatMap(([key, inner]) =>
    invisibleCharacters(inner, [...path, Array.isArray(value) ? Number(key) : key]),
  )
}

/** Translates an issue that zod found in the setting `parent`: one fault, or one for each unknown key. */
export function faultsOf(issue: z.core.$ZodIssue, parent: readonly string[]): readonly Fault[] {
  const path = [...parent, ...issue.path]
  if (issue.code === 'unrecognized_keys') return issue.keys.map(key => unknownKey([...path, key]))
  if (issue.input === undefined) return [{ path, problem: 'is missing' }]
  return [{ path, problem: `${requirement(issue)}, but is ${show(issue.input)}` }]
}

function requirement(issue: z.core.$ZodIssue): string {
  switch (issue.code) {
    case 'invalid_type':
      return `must be ${EXPECTED[issue.expected] ?? issue.expected}`
    case 'too_small':
      return `must ${amount(issue.origin, 'at least', Number(issue.minimum))}`
    case 'too_big':
      return `must ${amount(issue.origin, 'at most', Number(issue.maximum))}`
    case 'invalid_value':
      return `must be ${issue.values.map(value => JSON.stringify(value)).join(' or ')}`
    default:
      return issue.message
  }
}

/** "be at least 5" for a number, "have at least 1 character" for a text. */
function amount(origin: string, bound: string, value: number): string {
  const unit = UNITS[origin]
  if (unit === undefined) return `be ${bound} ${value}`
  return `have ${bound} ${value} ${value === 1 ? unit.one : unit.many}`
}

const UNITS: Readonly<Record<string, { readonly one: string; readonly many: string }>> = {
  string: { one: 'character', many: 'characters' },
  array: { one: 'entry', many: 'entries' },
}

/** The fault of a key that is no setting, with the setting that was probably meant. */
export function unknownKey(path: readonly PropertyKey[]): Fault {
  const known = Object.entries(shapeAt(path.slice(0, -1))?.properties ?? {})
    .filter(([, { deprecated = false }]) => !deprecated)
    .map(([name]) => name)
  const name = String(path.at(-1))
  const hint = nearest(name, known) ?? withSameWords(name, known)
  const problem =
    hint === null
      ? `is not a setting; known here: ${known.join(', ') || 'none'}`
      : `is not a setting; did you mean ${hint}?`
  return { path, problem }
}

/** `nodes[1].raft_bind` */
export function pathText(path: readonly PropertyKey[]): string {
  const text = path
    .map((key, at) =>
      typeof key === 'number' ? `[${key}]` : `${at === 0 ? '' : '.'}${String(key)}`,
    )
    .join('')
  return escapeInvisible(text)
}

/** Writes no-break spaces and the like as `\u00a0`, so that they can be seen. */
function escapeInvisible(text: string): string {
  return text.replace(
    INVISIBLE,
    character => `\\u${character.codePointAt(0)?.toString(16).padStart(4, '0')}`,
  )
}

/** A value as JSON, cut to 80 characters for an error message. */
export function show(value: unknown): string {
  const text = escapeInvisible(JSON.stringify(value) ?? String(value))
  return text.length > 80 ? `${text.slice(0, 77)}...` : text
}
