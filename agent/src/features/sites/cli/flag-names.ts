/** Translates a field of a site into the flags with which `site set` sets it. */
import { valueAt } from '../../../model/sites/options/option.ts'
import { FLAGS, VALUE_FIELDS } from '../../../model/sites/options/table.ts'
import type { Selector } from '../../../model/sites/parts.ts'

const SHOWN_CHARS_MAX = 80
/** Each field with its flag. The fields of a limit and a path's selectors are not in the table of options. */
const FLAG_NAMES: readonly (readonly [field: string, flag: string])[] = [
  ...[...FLAGS].map(([name, { path }]) => [path, name] as const),
  ['access.passwords', 'user'],
  ['limits', 'limit'],
  ['rate', 'limit'],
  ['burst', 'burst'],
  ['by', 'by'],
  ['paths', 'path'],
  ['suffixes', 'suffix'],
  ['pattern', 'pattern'],
]
const MAPS = VALUE_FIELDS.filter(({ option }) => option.type.kind === 'map').map(({ path }) => path)
/** The messages about these fields quote the value. */
const QUOTED = /^(?:to|php|backup)\b/

/**
 * Translates `paths.0.to.1` into `--path /api --to`. Returns an empty string if the field has no
 * flag.
 */
export function flagsOf(whole: string, spec: object, withValue: boolean): string {
  const [, holder = '', field = ''] = /^(?:((?:paths|limits)\.\d+)\.)?(.*)$/s.exec(whole) ?? []
  const words = holder === '' ? [] : selectorWords(valueAt(spec, holder) ?? {}, field)
  const isSet = (own: string) => valueAt(spec, holder ? `${holder}.${own}` : own) !== undefined
  const [, flag] =
    FLAG_NAMES.find(([own]) => `${field}.`.startsWith(`${own}.`)) ??
    FLAG_NAMES.find(([own]) => own.startsWith(`${field}.`) && isSet(own)) ??
    []
  if (flag !== undefined) words.push(`--${flag}`)
  const map = MAPS.find(own => field.startsWith(`${own}.`))
  const entry = field.slice(`${map}.`.length)
  const isInList = Array.isArray(valueAt(spec, whole.replace(/\.\d+$/, '')))
  const value = valueAt(spec, whole)
  if (map !== undefined) words.push(isInList ? entry.replace(/\.\d+$/, '') : entry)
  else if (withValue && flag !== undefined && isShort(value) && !QUOTED.test(field))
    words.push(String(value))
  return words.join(' ')
}

/** Returns the flags that select a path, except for the flag of `field` itself. */
function selectorWords(
  { path = '/', exact, suffixes, pattern }: Selector,
  field: string,
): string[] {
  const words = path === '/' && !exact ? [] : [exact ? '--exact-path' : '--path', path]
  if (suffixes && !field.startsWith('suffixes')) words.push('--suffix', suffixes.join(' '))
  if (pattern !== undefined && field !== 'pattern') words.push('--pattern', pattern)
  return words
}

function isShort(value: unknown): boolean {
  return typeof value === 'number' || (typeof value === 'string' && value.length <= SHOWN_CHARS_MAX)
}
