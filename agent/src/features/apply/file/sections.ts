/** The form of a file: one section for each kind of rule. Its fields are those of the kind's own schema, so a new kind needs no line here. */
import { z } from 'zod'
import type { RuleKind } from '../../../model/rules/kind.ts'
import { LEADERS_FIELDS, LEADERS_KINDS } from '../../../model/rules/leaders-fields.ts'
import { siteSpec } from '../../../model/sites/site.ts'
import { type Shape, shapeOf } from './typed.ts'

export interface Section {
  readonly kind: RuleKind
  /** such as `sites`; null: it stands below `rules`, under the name of its kind */
  readonly topKey: string | null
  /** The field with the id, for entries that are written as a list. */
  readonly idField: string
  /** Checks an entry's fields. */
  readonly schema: z.ZodType
  readonly shape: Shape
  /** The first match wins, so the order in the file counts. */
  readonly isOrdered: boolean
}

interface Form {
  readonly topKey?: string
  readonly idField?: string
  readonly schema?: z.ZodType
  /** For the entry itself (``) and for its fields: the field for which a bare value stands. */
  readonly short?: Readonly<Record<string, string>>
}

const FORMS: Readonly<Record<string, Form>> = {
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

/** Sites and pools come first. */
export function sectionsOf(kinds: readonly RuleKind[]): Section[] {
  const all = kinds.filter(({ name }) => !LEADERS_KINDS.includes(name)).map(sectionOf)
  return [...all.filter(({ topKey }) => topKey), ...all.filter(({ topKey }) => !topKey)]
}

function sectionOf(kind: RuleKind): Section {
  const {
    topKey = null,
    idField = 'name',
    schema = kind.schema,
    short = {},
  } = FORMS[kind.name] ?? {}
  const { $schema: _, $defs = {}, ...root } = z.toJSONSchema(schema, { io: 'input' })
  const shape = inlined(root, $defs)
  const { properties = {} } = shape
  const isOrdered = 'order' in properties
  for (const name of LEADERS_FIELDS) delete properties[name]
  for (const [name, field] of Object.entries(short)) {
    const outer = name === '' ? shape : shapeOf(properties[name])
    Object.assign(shapeOf(outer?.items) ?? outer ?? {}, { short: field })
  }
  // Without `on`, the file leaves the switch to the operators.
  const { maintenance } = properties
  delete shapeOf(maintenance)?.required
  return { kind, topKey, idField, schema, shape, isOrdered }
}

/** A copy without references. */
function inlined(shape: Shape, named: Readonly<Record<string, Shape>>): Shape {
  return JSON.parse(JSON.stringify(shape), (_key, value: Shape | null) => {
    const target = value?.$ref && named[value.$ref.replace('#/$defs/', '')]
    return target ? { ...inlined(target, named), ...value, $ref: undefined } : value
  }) as Shape
}
