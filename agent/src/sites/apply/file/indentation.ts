/**
 * Finds fields of a file for `raft-nginx apply` that are indented wrongly, but still give valid
 * YAML with another meaning. Here `tls` is meant as a field, but reads as a second site:
 *
 *     sites:
 *       shop.example:
 *         to: 10.0.0.1:80
 *       tls: off
 *
 * An entry is one site, pool or rule, and a section holds the entries of one kind. The section's
 * `shape` is the JSON Schema of an entry. `shape.short` names the field that a bare value stands
 * for: `shop.example: 10.0.0.1:80` sets `to`.
 */
import { z } from 'zod'
import type { RuleFields } from '../../model/rules/api-types.ts'
import { locationsOf } from '../../model/sites/parts.ts'
import type { Section } from './sections.ts'
import type { Field, Tree } from './tree.ts'
import { asShape, TypedReader } from './typed.ts'

/** An entry that seems to be a field of the entry above it. */
export interface MisplacedField {
  /** False if it may really be meant as an entry, like the site `backup: 10.0.0.9`. */
  readonly isCertain: boolean
  /** The message for the user. */
  readonly text: string
}

/**
 * Detects an entry that is probably a field of the entry above. Returns null if the entry is not
 * named like a field, if its value does not fit that field, or if the entry above already has that
 * field.
 * @param above the nearest earlier entry that is not itself a misplaced field
 */
export function misplacedField(
  section: Section,
  field: Field,
  above: Field | undefined,
): MisplacedField | null {
  const { key, line } = field
  if (!isField(section, key) || !lacksField(section, above, key)) return null

  // The key names a real entry if its value is a valid set of fields, or if the value would be
  // invalid for the field with that name. A name in camel case, such as `requestHeaders`, is a
  // field whatever its value.
  const isCamelCase = key !== key.toLowerCase()
  if (field.value.is === 'map' && areValidFields(section, field.value.fields)) return null
  if (!isCamelCase && !isValidField(section, field)) return null

  // Some fields accept any word as their value. A valid value is then weak evidence that the field
  // was meant, so the result is not certain.
  const acceptsAnyWord = isValidField(section, {
    key,
    line,
    value: { is: 'text', text: 'app', line, size: 1 },
  })
  const { name } = section.kind
  const { short = 'name' } = section.shape
  return {
    isCertain: !acceptsAnyWord && key !== short && !isAddress(field.value),
    text: `${key} is a field of a ${name}, but is indented like a ${name} of its own; indent it further. For a ${name} of that name, write "${key}: {${short}: …}"`,
  }
}

/**
 * Finds fields of a site that are indented too far, and so are read as names of HTTP headers below
 * `headers:` or `requestHeaders:`. `expires` is exempt, because it is also a real header.
 * @returns a warning for each, by its path
 */
export function fieldsAmongHeaders(section: Section, site: RuleFields): Map<string, string> {
  // The locations are the site itself and each of its `paths`, with a prefix such as `paths.0.`.
  const paths = locationsOf(site).flatMap(([prefix, location]) =>
    (['headers', 'requestHeaders'] as const).flatMap(list =>
      Object.keys(location[list] ?? {})
        .filter(name => isField(section, name) && name !== 'expires')
        .map(name => `${prefix}${list}.${name}`),
    ),
  )
  return new Map(
    paths.map(path => [path, `${path} is sent as a header; if you mean the field, indent it less`]),
  )
}

/**
 * Whether the entry does not have this field yet. An entry in its short form, such as `api:
 * [10.0.0.8:80]`, already has its short field.
 */
function lacksField({ shape }: Section, entry: Field | undefined, name: string): boolean {
  if (entry === undefined) return false
  const { value } = entry
  if (value.is === 'map') return value.fields.every(({ key }) => key !== name)
  return value.is === 'empty' || name !== shape.short
}

/**
 * Whether the value looks like a backend's address. Words such as `off` or `20m` do not count,
 * although they are valid host names.
 */
function isAddress(value: Tree): boolean {
  if (value.is === 'list') return value.items.every(isAddress)
  return value.is === 'text' && /\w\.\w|:\d|^unix:/.test(value.text)
}

function isField({ shape }: Section, name: string): boolean {
  return Object.hasOwn(shape.properties ?? {}, name)
}

function areValidFields(section: Section, fields: readonly Field[]): boolean {
  return fields.every(field => isField(section, field.key) && isValidField(section, field))
}

/** Returns true if the value is valid for the section's field of that name. */
function isValidField({ shape, schema }: Section, { key, line, value }: Field): boolean {
  // The reader converts the text to the field's type. Its messages are not needed here.
  const reader = new TypedReader('', line, [])
  const given = reader.read(value, asShape(shape.properties?.[key]) ?? {}, key)
  if (!reader.isValid || !(schema instanceof z.ZodObject)) return false
  return schema.shape[key].safeParse(given).success
}
