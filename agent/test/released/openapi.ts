/** Compares two OpenAPI documents. */

import { compareSchemas, type Direction, resolve, type Schema } from './schemas.ts'

interface Parameter {
  readonly $ref?: string
  readonly name: string
  readonly in: string
  readonly required?: boolean
  readonly schema?: Schema
}

interface Body {
  readonly $ref?: string
  readonly required?: boolean
  readonly content?: Readonly<Record<string, { readonly schema?: Schema }>>
}

interface Operation {
  readonly operationId?: string
  readonly parameters?: readonly Parameter[]
  readonly requestBody?: Body
  readonly responses?: Readonly<Record<string, Body>>
}

export interface OpenApi {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
  readonly components?: Readonly<Record<string, Readonly<Record<string, unknown>>>>
}

interface Place {
  readonly roots: { readonly released: OpenApi; readonly today: OpenApi }
  readonly path: string
}

export function compareOpenApi(released: OpenApi, today: OpenApi): string[] {
  const roots = { released, today }
  const operations = Object.entries(released.paths).flatMap(([route, methods]) =>
    Object.entries(methods).flatMap(([method, old]) => {
      const now = today.paths[route]?.[method]
      const path = `${method.toUpperCase()} ${route}`
      return now ? compareOperations(old, now, { roots, path }) : [`${path}: vanished`]
    }),
  )
  // Generated clients take the names of their types from the components.
  const components = Object.entries(released.components ?? {}).flatMap(([kind, named]) =>
    Object.keys(named)
      .filter(name => today.components?.[kind]?.[name] === undefined)
      .map(name => `components.${kind}.${name}: vanished`),
  )
  return [...operations, ...components]
}

function compareOperations(released: Operation, today: Operation, at: Place): string[] {
  const { roots, path } = at
  const changes = compareParameters(released, today, at)
  if (released.operationId !== undefined && released.operationId !== today.operationId) {
    changes.push(`${path}: operationId ${released.operationId} is now ${today.operationId}`)
  }
  const was = resolve(released.requestBody ?? {}, roots.released)
  const is = resolve(today.requestBody ?? {}, roots.today)
  if (is.required && !was.required) changes.push(`${path} body: is now required`)
  changes.push(...compareBodies(was, is, 'input', { roots, path: `${path} body` }))
  for (const [status, old] of Object.entries(released.responses ?? {})) {
    const now = today.responses?.[status]
    const reply = { roots, path: `${path} ${status}` }
    if (now === undefined) changes.push(`${reply.path}: vanished`)
    else changes.push(...compareBodies(old, now, 'output', reply))
  }
  return changes
}

function compareParameters(released: Operation, today: Operation, at: Place): string[] {
  const { roots, path } = at
  const byName = ({ parameters = [] }: Operation, root: OpenApi) =>
    new Map(
      parameters
        .map(parameter => resolve(parameter, root))
        .map(one => [`${one.in} ${one.in === 'header' ? one.name.toLowerCase() : one.name}`, one]),
    )
  const olds = byName(released, roots.released)
  const news = byName(today, roots.today)
  const changes = [...olds].flatMap(([name, { schema = {} }]) => {
    const now = news.get(name)
    const comparison = { roots, direction: 'input', path: `${path} ${name}` } as const
    if (now === undefined) return [`${comparison.path}: vanished`]
    return compareSchemas(schema, now.schema ?? {}, comparison)
  })
  const required = [...news].filter(([name, now]) => now.required && !olds.get(name)?.required)
  return [...changes, ...required.map(([name]) => `${path} ${name}: is now required`)]
}

function compareBodies(released: Body, today: Body, direction: Direction, at: Place): string[] {
  const { content = {} } = resolve(released, at.roots.released)
  return Object.entries(content).flatMap(([type, { schema = {} }]) => {
    const now = resolve(today, at.roots.today).content?.[type]
    if (now === undefined) return [`${at.path}: ${type} vanished`]
    return compareSchemas(schema, now.schema ?? {}, { ...at, direction })
  })
}
