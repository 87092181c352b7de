/**
 * Defines the structure of a file for `raft-nginx apply`. The file has one section for each kind of
 * rule, such as `sites:`, or `deny:` below `rules:`. A section holds entries, whose fields come
 * from the kind's own schema. So a new kind works without a change here.
 */
import { z } from 'zod'
import type { RuleKind } from '../../model/rules/kind.ts'
import { LEADERS_FIELDS, LEADERS_KINDS } from '../../model/rules/leaders-fields.ts'
import { siteSpec } from '../../model/sites/site.ts'
import { asShape, type Shape } from './typed.ts'

export interface Section {
  readonly kind: RuleKind
  /**
   * The section's top-level key, such as `sites`. If it is null, the section stands below `rules`,
   * under the name of its kind.
   */
  readonly topKey: string | null
  /**
   * The field that holds an entry's id if the section is written as a list, as in `- name:
   * shop.example`.
   */
  readonly idField: string
  /** Checks an entry's fields. */
  readonly schema: z.ZodType
  /** The same fields as a JSON Schema, with which typed.ts reads the values. */
  readonly shape: Shape
  /** Whether the order of the entries matters, because the first match wins. */
  readonly isOrdered: boolean
}

/**
 * The settings in which a kind's section differs from the default. See `Section` for the fields.
 */
interface SectionOverrides {
  readonly topKey?: string
  readonly idField?: string
  readonly schema?: z.ZodType
  /**
   * The short forms. `{ limits: 'rate' }` means that a bare value in `limits` stands for `{ rate:
   * value }`. The key `''` gives the short form of the entry as a whole: with `{ '': 'to' }`,
   * `shop.example: 10.0.0.1:80` sets the field `to`.
   */
  readonly short?: Readonly<Record<string, string>>
}

const OVERRIDES_BY_KIND: Readonly<Record<string, SectionOverrides>> = {
  site: {
    topKey: 'sites',
    schema: siteSpec,
    short: { '': 'to', limits: 'rate', maintenance: 'on' },
  },
  pool: { topKey: 'pools', short: { '': 'servers', servers: 'address', check: 'path' } },
  group: { topKey: 'groups' },
  gateway: { topKey: 'gateways' },
  canary: { idField: 'pool' },
  limit: { short: { '': 'rate' } },
  redirect: { idField: 'from', short: { '': 'to' } },
  header: { idField: 'from' },
  deny: { idField: 'address', short: { '': 'reason' } },
  allow: { idField: 'address', short: { '': 'reason' } },
  maintenance: { idField: 'host' },
  proxy: { short: { '': 'from' } },
}

/**
 * Returns the sections of a file. Those with a top-level key, such as sites and pools, come first.
 */
export function fileSections(kinds: readonly RuleKind[]): Section[] {
  // Kinds that only the leader writes, such as health results, have no section.
  const all = kinds.filter(({ name }) => !LEADERS_KINDS.includes(name)).map(sectionOf)
  return [...all.filter(({ topKey }) => topKey), ...all.filter(({ topKey }) => !topKey)]
}

function sectionOf(kind: RuleKind): Section {
  const overrides = OVERRIDES_BY_KIND[kind.name] ?? {}
  const { topKey = null, idField = 'name', schema = kind.schema, short = {} } = overrides

  const { $schema: _, $defs = {}, ...root } = z.toJSONSchema(schema, { io: 'input' })
  const shape = resolveRefs(root, $defs)
  const { properties = {} } = shape
  const isOrdered = 'order' in properties

  // A file cannot set the fields that the leader fills in.
  for (const name of LEADERS_FIELDS) delete properties[name]

  // Mark each object, or each item of a list, that has a short form.
  for (const [name, field] of Object.entries(short)) {
    const outer = name === '' ? shape : asShape(properties[name])
    Object.assign(asShape(outer?.items) ?? outer ?? {}, { short: field })
  }
  // In a file, `maintenance.on` is optional. If it is missing, `apply` keeps the state that
  // operators have set with a command.
  const { maintenance } = properties
  delete asShape(maintenance)?.required
  return { kind, topKey, idField, schema, shape, isOrdered }
}

/** Returns a copy of the schema with its `$ref`s resolved. */
function resolveRefs(shape: Shape, definitions: Readonly<Record<string, Shape>>): Shape {
  return JSON.parse(JSON.stringify(shape), (_key, value: Shape | null) => {
    const target = value?.$ref && definitions[value.$ref.replace('#/$defs/', '')]
    return target ? { ...resolveRefs(target, definitions), ...value, $ref: undefined } : value
  }) as Shape
}
