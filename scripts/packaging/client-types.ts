/**
 * The client imports nothing, so its types for sites, pools, rules and certificates are written out from the routes' own schemas.
 * `npm run reference` writes the file, and a test fails while it is not current.
 */
import { join } from 'node:path'
import { z } from 'zod'
import { mountFeatures, type Services } from '../../agent/src/main/features.ts'
import { RULE_KINDS } from '../../agent/src/main/rule-kinds.ts'
import { ROOT } from '../lib/layout.ts'
import { declarationsOf, type NamedSchema, type Schema } from './type-text.ts'

export const CLIENT_TYPES_FILE = join(ROOT, 'agent/src/sdk/client/api-types.ts')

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
    ...declarationsOf([
      ...typesOf('output', { Replies: replies, StoredRules: kinds }),
      ...typesOf('input', { Bodies: bodies, RuleInputs: kinds }),
    ]),
  ]
  return `${parts.join('\n\n')}\n`
}

/** A schema with a name gets a type of its own. In requests its name ends in `Input`, since defaults may be left out there. */
function typesOf(
  io: 'input' | 'output',
  groups: Readonly<Record<string, readonly (readonly [string, z.ZodType])[]>>,
): NamedSchema[] {
  const shapes = Object.entries(groups).map(([name, all]) => [
    name,
    z.object(Object.fromEntries(all)),
  ])
  const all = z.toJSONSchema(z.object(Object.fromEntries(shapes)), {
    io,
    unrepresentable: 'any',
    override({ zodSchema, jsonSchema }) {
      // Our transforms give a text its one spelling.
      if (zodSchema._zod.def.type === 'transform') jsonSchema.type = 'string'
    },
  })
  const { properties = {}, $defs = {} } = all
  const suffix = io === 'input' ? 'Input' : ''
  const resolved = (schema: unknown): Schema =>
    JSON.parse(JSON.stringify(schema), (_, value) => {
      if (typeof value?.$ref !== 'string') return value
      const { $ref, ...own } = value
      return { ...resolved($defs[$ref.split('/').at(-1)]), description: undefined, ...own }
    })
  return [
    ...Object.entries(properties).map(([name, schema]) => {
      return { name, schema: resolved(schema), isExported: true }
    }),
    ...Object.entries($defs)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([name, schema]) => ({ name: `${name}${suffix}`, schema: resolved(schema) })),
  ]
}
