/**
 * Builds the JSON Schema of a file for `raft-nginx apply`, with which editors complete and check
 * it. The schema of each kind of rule is widened to allow the short forms that typed.ts reads, such
 * as `shop.example: 10.0.0.1:80` for `shop.example: { to: [10.0.0.1:80] }`.
 *
 * The file has one section for each kind of rule, which holds that kind's entries. A section with a
 * `topKey`, such as `sites`, stands at the top level, and the others below `rules`. A `Shape` is a
 * JSON Schema whose extra keyword `short` names the field that a bare value stands for.
 */
import type { RuleKind } from '../../model/rules/kind.ts'
import { fileSections, type Section } from './sections.ts'
import { asShape, type Shape } from './typed.ts'

/** The schema's path from the root of the package. `npm run reference` writes the file. */
export const SCHEMA_FILE = 'agent/docs/apply.schema.json'

const NAME_DESCRIPTION =
  'Identifies this file wherever it is applied from. Default: its host and path. It may delete only what a file of this name has made.'

/** Returns the schema in draft 7, which all editors support. */
export function fileSchema(kinds: readonly RuleKind[]): Record<string, unknown> {
  const sections = fileSections(kinds)
  const sectionSchemas = (isTop: boolean) =>
    Object.fromEntries(
      sections
        .filter(({ topKey }) => (topKey !== null) === isTop)
        .map(section => [section.topKey ?? section.kind.name, sectionSchema(section)]),
    )
  return {
    $schema: 'http://json-schema.org/draft-07/schema#',
    title: 'A file for "raft-nginx apply"',
    type: ['object', 'null'],
    properties: {
      $schema: { type: 'string' },
      name: { type: 'string', description: NAME_DESCRIPTION },
      ...sectionSchemas(true),
      rules: {
        type: ['object', 'null'],
        properties: sectionSchemas(false),
        additionalProperties: false,
      },
    },
    patternProperties: { '^x-': { description: 'Ignored: a place for anchors.' } },
    additionalProperties: false,
    definitions: Object.fromEntries(sections.map(({ kind, shape }) => [kind.name, widened(shape)])),
  }
}

export function schemaText(kinds: readonly RuleKind[]): string {
  return `${JSON.stringify(fileSchema(kinds), null, 2)}\n`
}

/**
 * Returns the schema of a section. A section is a map from ids to entries, or a list. A list item
 * is an entry with its id in `idField`, a map of one id, or a bare id.
 */
function sectionSchema({ kind: { name }, idField, shape }: Section): object {
  const { properties = {}, required = [], short } = shape
  const entry = { $ref: `#/definitions/${name}` }
  const allowsBareId = required.length === 0 && name !== 'site'
  const byId = {
    type: 'object',
    additionalProperties: allowsBareId ? { anyOf: [entry, { type: 'null' }] } : entry,
  }

  // Refer to the schema of each field. If the entry has a short form, `widened` has made its schema
  // an `anyOf`, whose first element has the fields.
  const fields = Object.keys(properties).map(field => [
    field,
    { $ref: `${entry.$ref}${short ? '/anyOf/0' : ''}/properties/${field}` },
  ])
  const withId = {
    type: 'object',
    properties: { [idField]: { type: 'string' }, ...Object.fromEntries(fields) },
    required: [idField, ...required],
    additionalProperties: false,
  }

  const ids = allowsBareId ? [{ type: 'string' }] : []
  const items = { anyOf: [withId, { ...byId, maxProperties: 1 }, ...ids] }
  return {
    description: shape.description,
    anyOf: [byId, { type: 'array', items }, ...ids, { type: 'null' }],
  }
}

/**
 * Widens a schema, so that it also accepts one value in place of a list, and the value of the
 * `short` field in place of an object. The keywords `id` and `format` are dropped.
 */
function widened({ short, id: _, format: __, pattern, ...rest }: Shape): object {
  const widenInner = (schema: unknown): object => widened(asShape(schema) ?? {})
  const { properties, additionalProperties, propertyNames, items, anyOf, description } = rest
  const values = asShape(additionalProperties)

  const fullForm = {
    ...rest,
    // Not every editor supports Unicode property classes.
    pattern: pattern?.includes('\\p{') ? undefined : pattern,
    properties:
      properties &&
      Object.fromEntries(
        Object.entries(properties).map(([name, schema]) => [name, widenInner(schema)]),
      ),
    additionalProperties: values
      ? { anyOf: [widenInner(values), { type: ['number', 'boolean', 'null'] }] }
      : additionalProperties,
    propertyNames: propertyNames && widenInner(propertyNames),
    items: items && widenInner(items),
    anyOf: anyOf?.map(widenInner),
    allOf: rest.allOf?.map(widenInner),
  }

  const shortForm = short ? properties?.[short] : items
  // If the pattern accepts "0", as that of a size does, the number 0 is valid too.
  if (pattern?.startsWith('^(?:0|')) return { description, anyOf: [fullForm, { const: 0 }] }
  return shortForm ? { description, anyOf: [fullForm, widenInner(shortForm)] } : fullForm
}
