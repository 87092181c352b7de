/**
 * The client imports nothing, so its types for sites, pools, rules and certificates are written out from the routes' own schemas.
 * `npm run reference` writes the file, and a test fails while it is not current.
 */
import { join } from 'node:path'
import { z } from 'zod'
import { mountFeatures, type Services } from '../../agent/src/main/features.ts'
import { RULE_KINDS } from '../../agent/src/main/rule-kinds.ts'
import { ROOT } from '../lib/layout.ts'

type Schema = z.core.JSONSchema.JSONSchema
type Io = 'input' | 'output'

export const CLIENT_TYPES_FILE = join(ROOT, 'agent/src/client/api-types.ts')

const PATHS = /^\/v1\/(?:sites|pools|rules|certificates)(?:\/|$)/
/** For agents and the companion. */
const INTERNAL = /\/(?:gateway|gateways|store-key|files|findings|probe|imports|compiled?|schema)$/

export function clientTypes(): string {
  const routes = mountFeatures({} as Services)
    .features.flatMap(feature => feature.routes)
    .flatMap(({ method, path, doc }) =>
      typeof path === 'string' && doc && PATHS.test(path) && !INTERNAL.test(path)
        ? { name: `${method} ${path}`, doc }
        : [],
    )
  const replies = routes.flatMap(({ name, doc: { responses } }) => {
    const content = typeof responses === 'function' ? null : responses[200]?.content
    return content ? [[name, content.schema] as const] : []
  })
  const bodies = routes.flatMap(({ name, doc }) =>
    doc.body ? [[name, doc.body.schema] as const] : [],
  )
  const kinds = RULE_KINDS.map(({ name, schema }) => [name, schema] as const)
  const parts = [
    '/** Generated from the schemas of the routes by `npm run reference`. */',
    ...declarations('input', { Bodies: bodies, RuleInputs: kinds }),
    ...declarations('output', { Replies: replies, StoredRules: kinds }),
  ]
  return `${parts.join('\n\n')}\n`
}

/** A schema with a name gets a type of its own. In requests its name ends in `Input`, since defaults may be left out there. */
function declarations(
  io: Io,
  groups: Readonly<Record<string, readonly (readonly [string, z.ZodType])[]>>,
): string[] {
  const shapes = Object.entries(groups).map(([name, all]) => [
    name,
    z.object(Object.fromEntries(all)),
  ])
  const { properties = {}, $defs = {} } = z.toJSONSchema(z.object(Object.fromEntries(shapes)), {
    io,
    unrepresentable: 'any',
    override({ zodSchema, jsonSchema }) {
      // Our transforms give a text its one spelling.
      if (zodSchema._zod.def.type === 'transform') jsonSchema.type = 'string'
    },
  })
  const suffix = io === 'input' ? 'Input' : ''
  const named = Object.entries($defs).sort(([a], [b]) => (a < b ? -1 : 1))
  return [
    ...Object.entries(properties).map(
      ([name, schema]) => `export type ${name} = ${typeOf(schema, suffix, '')}`,
    ),
    ...named.map(
      ([name, schema]) =>
        `${commentOf(schema, '')}type ${name}${suffix} = ${typeOf(schema, suffix, '')}`,
    ),
  ]
}

function commentOf(schema: Schema | boolean, indent: string): string {
  const text = typeof schema === 'boolean' ? undefined : schema.description
  return text === undefined ? '' : `${indent}/** ${text.replaceAll('*/', '*\\/')} */\n`
}

function typeOf(schema: Schema | boolean, suffix: string, indent: string): string {
  if (typeof schema === 'boolean') return 'unknown'
  const inner = (each: Schema | boolean): string => typeOf(each, suffix, indent)
  const { $ref, type, items = true, prefixItems, anyOf = schema.oneOf } = schema
  if ($ref) return `${$ref.split('/').at(-1)}${suffix}`
  if (anyOf) return anyOf.map(inner).join(' | ')
  if (Array.isArray(type)) return type.map(each => inner({ ...schema, type: each })).join(' | ')
  const values = 'const' in schema ? [schema.const] : schema.enum
  if (values) return values.map(value => JSON.stringify(value).replaceAll('"', "'")).join(' | ')
  if (prefixItems) return `readonly [${prefixItems.map(inner).join(', ')}]`
  if (type === 'array') return `ReadonlyArray<${[items].flat().map(inner).join(' | ')}>`
  if (type === 'object') return objectType(schema, suffix, indent)
  return type === 'integer' ? 'number' : (type ?? 'unknown')
}

function objectType(schema: Schema, suffix: string, indent: string): string {
  const { properties, required = [], additionalProperties = true } = schema
  if (properties === undefined)
    return `Readonly<Record<string, ${typeOf(additionalProperties, suffix, indent)}>>`
  const deeper = `${indent}  `
  const lines = Object.entries(properties).map(([name, field]) => {
    const [key, type] = [/^\w+$/.test(name) ? name : `'${name}'`, typeOf(field, suffix, deeper)]
    const rest = required.includes(name) ? `: ${type}` : `?: ${type} | undefined`
    return `${commentOf(field, deeper)}${deeper}readonly ${key}${rest}\n`
  })
  return `{\n${lines.join('')}${indent}}`
}
