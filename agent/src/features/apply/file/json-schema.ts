/** The JSON Schema of a file, for editors. It allows the short forms that `typed.ts` reads. */
import type { RuleKind } from '../../../model/rules/kind.ts'
import { type Section, sectionsOf } from './sections.ts'
import { type Shape, shapeOf } from './typed.ts'

/** The schema's path from the root of the package. `npm run reference` writes the file. */
export const SCHEMA_FILE = 'agent/docs/apply.schema.json'

const NAME =
  'Identifies this file wherever it is applied from. Default: its host and path. It may delete only what a file of this name has made.'

/** Returns the schema in draft 7, which all editors support. */
export function fileSchema(kinds: readonly RuleKind[]): Record<string, unknown> {
  const sections = sectionsOf(kinds)
  const below = (isTop: boolean) =>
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
      name: { type: 'string', description: NAME },
      ...below(true),
      rules: { type: ['object', 'null'], properties: below(false), additionalProperties: false },
    },
    patternProperties: { '^x-': { description: 'Ignored: a place for anchors.' } },
    additionalProperties: false,
    definitions: Object.fromEntries(sections.map(({ kind, shape }) => [kind.name, widened(shape)])),
  }
}

export function schemaText(kinds: readonly RuleKind[]): string {
  return `${JSON.stringify(fileSchema(kinds), null, 2)}\n`
}

function sectionSchema({ kind: { name }, idField, shape }: Section): object {
  const { properties = {}, required = [], short } = shape
  const entry = { $ref: `#/definitions/${name}` }
  const isBare = required.length === 0 && name !== 'site'
  const byId = {
    type: 'object',
    additionalProperties: isBare ? { anyOf: [entry, { type: 'null' }] } : entry,
  }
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
  const ids = isBare ? [{ type: 'string' }] : []
  const items = { anyOf: [withId, { ...byId, maxProperties: 1 }, ...ids] }
  return {
    description: shape.description,
    anyOf: [byId, { type: 'array', items }, ...ids, { type: 'null' }],
  }
}

function widened({ short, id: _, format: __, pattern, ...rest }: Shape): object {
  const inner = (each: unknown): object => widened(shapeOf(each) ?? {})
  const { properties, additionalProperties, propertyNames, items, anyOf, description } = rest
  const values = shapeOf(additionalProperties)
  const whole = {
    ...rest,
    // Not every editor supports Unicode property classes.
    pattern: pattern?.includes('\\p{') ? undefined : pattern,
    properties:
      properties &&
      Object.fromEntries(Object.entries(properties).map(([name, each]) => [name, inner(each)])),
    additionalProperties: values
      ? { anyOf: [inner(values), { type: ['number', 'boolean', 'null'] }] }
      : additionalProperties,
    propertyNames: propertyNames && inner(propertyNames),
    items: items && inner(items),
    anyOf: anyOf?.map(inner),
    allOf: rest.allOf?.map(inner),
  }
  const bare = short ? properties?.[short] : items
  // If the pattern accepts "0", as that of a size does, the number 0 is valid too.
  if (pattern?.startsWith('^(?:0|')) return { description, anyOf: [whole, { const: 0 }] }
  return bare ? { description, anyOf: [whole, inner(bare)] } : whole
}
