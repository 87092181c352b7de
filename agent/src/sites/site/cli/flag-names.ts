/**
 * Translates a field of a site's spec into the flags with which `site set` sets it. The leader's
 * errors and warnings name fields, such as `paths.0.to.1`, but the user has typed flags, such as
 * `--path /api --to`. requests.ts prints these flags beside each message.
 *
 * In the table of options (`FLAGS`, `VALUE_FIELDS`), `path` is a field's name with dots, such as
 * `access.allow`. A "selector" says which requests an entry of `paths` gets: a path, suffixes or a
 * pattern.
 */
import { valueAt } from '../../model/sites/options/option.ts'
import { FLAGS, VALUE_FIELDS } from '../../model/sites/options/table.ts'
import type { Selector } from '../../model/sites/parts.ts'

const SHOWN_CHARS_MAX = 80
/**
 * Pairs each field with its flag. The fields of a limit and the selectors of a path are listed by
 * hand, because the table of options lacks them.
 */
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
/** The options that map names to values, such as `headers`. */
const MAPS = VALUE_FIELDS.filter(({ option }) => option.type.kind === 'map').map(({ path }) => path)
/** Matches the fields whose error messages already quote the value. The value is not repeated. */
const QUOTED = /^(?:to|php|backup)\b/

/**
 * Returns the flags for a field, or an empty string if the field has none.
 * @param withValue also show the field's value, if it is short
 */
export function flagTextForField(fullField: string, spec: object, withValue: boolean): string {
  // `paths.0.to.1` is split into the `listEntry` `paths.0` and the `field` `to.1`.
  const [, listEntry = '', field = ''] =
    /^(?:((?:paths|limits)\.\d+)\.)?(.*)$/s.exec(fullField) ?? []
  const words = listEntry === '' ? [] : selectorWords(valueAt(spec, listEntry) ?? {}, field)

  // First looks for the flag of the field itself, or of an option that contains the field. An
  // object such as `access` has no flag, so it gets the flag of one of its fields that is set.
  const isSet = (knownField: string) =>
    valueAt(spec, listEntry ? `${listEntry}.${knownField}` : knownField) !== undefined
  const [, flag] =
    FLAG_NAMES.find(([knownField]) => `${field}.`.startsWith(`${knownField}.`)) ??
    FLAG_NAMES.find(([knownField]) => knownField.startsWith(`${field}.`) && isSet(knownField)) ??
    []
  if (flag !== undefined) words.push(`--${flag}`)

  // For a map option, the name of the entry follows the flag: `--header X-Id`. For another option,
  // the value may follow.
  const map = MAPS.find(knownField => field.startsWith(`${knownField}.`))
  const entry = field.slice(`${map}.`.length)
  const isInList = Array.isArray(valueAt(spec, fullField.replace(/\.\d+$/, '')))
  const value = valueAt(spec, fullField)
  if (map !== undefined) words.push(isInList ? entry.replace(/\.\d+$/, '') : entry)
  else if (withValue && flag !== undefined && isShort(value) && !QUOTED.test(field))
    words.push(String(value))
  return words.join(' ')
}

/**
 * Returns the flags that select an entry of `paths`. If `field` is the entry's suffixes or pattern,
 * that flag is left out, because the caller adds it.
 */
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
