import { z } from 'zod'
import type { Api } from '../../platform/http/exchange.ts'
import {
  type OperationDoc,
  type Parameter,
  problem,
  type ResponseDoc,
} from '../../platform/http/operation.ts'

const TAGS = {
  keys: 'Keys and values as JSON, and changes as a stream of events.',
  consul: "Consul's API for keys, transactions and sessions.",
  acl: "Tokens. Served on the agent's own port only.",
  cluster: "Members, leadership and backups. Served on the agent's own port only.",
  health: 'Status for load balancers, gateways and operators.',
} as const satisfies Record<OperationDoc['tag'], string>

const COMPONENTS = '#/components/schemas/'

type Io = 'input' | 'output'

/** Converts zod schemas to JSON Schema. One with `.meta({ id })` becomes a named component. */
class Schemas {
  readonly #wanted: Record<Io, [z.ZodType, object][]> = { input: [], output: [] }

  /** An empty object, which `finish` fills. */
  of(schema: z.ZodType, io: Io): object {
    const json = {}
    this.#wanted[io].push([schema, json])
    return json
  }

  /** @returns the components. A name that responses use too gets the suffix `Input` in requests, where defaults may be left out. */
  finish(): Record<string, object> {
    const outputs = this.#convert('output', id => id)
    const inputs = this.#convert('input', id => (id in outputs ? `${id}Input` : id))
    const all = Object.entries({ ...outputs, ...inputs })
    return Object.fromEntries(all.sort(([a], [b]) => (a < b ? -1 : 1)))
  }

  #convert(io: Io, nameOf: (id: string) => string): Record<string, object> {
    const wanted = this.#wanted[io]
    const together = z.object(Object.fromEntries(wanted.map(([schema], at) => [at, schema])))
    const text = JSON.stringify(z.toJSONSchema(together, { io })).replace(
      /"#\/\$defs\/(\w+)"/g,
      (_all, id: string) => `"${COMPONENTS}${nameOf(id)}"`,
    )
    const { properties = {}, $defs = {} } = JSON.parse(text) as z.core.JSONSchema.JSONSchema
    for (const [at, [, json]] of wanted.entries()) Object.assign(json, properties[at])
    return Object.fromEntries(
      Object.entries($defs).map(([id, { id: _id, ...schema }]) => [nameOf(id), schema]),
    )
  }
}

type Document = { readonly openapi: '3.1.0'; readonly paths: Paths } & Record<string, unknown>
type Paths = Record<string, Record<string, object>>

interface Context {
  readonly schemas: Schemas
  readonly statusFields: z.ZodRawShape
}

/** The OpenAPI 3.1 document of all routes. A test sends the requests in `x-examples` to a real agent. */
export function openApi({
  routes,
  features,
  version,
}: Pick<Api, 'routes' | 'features' | 'version'>): Document {
  const schemas = new Schemas()
  const statusFields = Object.fromEntries(
    features.flatMap(({ status }) => (status ? [[status.field, status.schema.nullable()]] : [])),
  )
  const paths: Paths = {}
  for (const { path, endpoints } of routes.all) {
    if (typeof path !== 'string') continue
    for (const [method, { doc }] of endpoints) {
      if (doc === null || method === 'HEAD') continue
      const name = method.toLowerCase()
      paths[path] = {
        ...paths[path],
        [name]: operationOf(name, path, doc, { schemas, statusFields }),
      }
    }
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'raft-nginx',
      version,
      license: { name: 'MIT', identifier: 'MIT' },
      description:
        'Every response of an agent has the headers X-Raft-Index, X-Raft-Term, X-Raft-Node and X-Raft-Leader. ' +
        'A write with status 200 has taken effect. With 4xx or 503 it has not and never will. With 504 it may still take effect.',
    },
    servers: [{ url: '/', description: 'The agent that has served this document.' }],
    security: [{}, { bearer: [] }, { consul: [] }],
    tags: Object.entries(TAGS).map(([name, description]) => ({ name, description })),
    paths,
    components: {
      schemas: schemas.finish(),
      securitySchemes: {
        bearer: { type: 'http', scheme: 'bearer' },
        consul: { type: 'apiKey', in: 'header', name: 'X-Consul-Token' },
      },
    },
  }
}

function operationOf(
  method: string,
  path: string,
  doc: OperationDoc,
  { schemas, statusFields }: Context,
): object {
  const { tag, summary, parameters = [], body, examples } = doc
  const responses =
    typeof doc.responses === 'function' ? doc.responses(statusFields) : doc.responses
  const content = (type: string, schema: object) => ({ content: { [type]: { schema } } })
  return {
    operationId: `${method} ${path}`.replace(/[^a-z]+([a-z]?)/gi, (_all, next) =>
      next.toUpperCase(),
    ),
    tags: [tag],
    summary,
    parameters: parameters.map(each => parameterOf(each, schemas)),
    ...(body && {
      requestBody: {
        required: body.required ?? true,
        ...content(body.type, schemas.of(body.schema, 'input')),
      },
    }),
    responses: Object.fromEntries(
      Object.entries(responses).map(([status, meaning]) => [
        status,
        responseOf(status, meaning, schemas),
      ]),
    ),
    'x-examples': examples.map(example => ({ target: path, ...example })),
  }
}

function parameterOf(
  { name, in: where, description, schema }: Parameter,
  schemas: Schemas,
): object {
  return {
    name,
    in: where,
    description,
    required: where === 'path',
    ...(schema === undefined
      ? { schema: { type: 'string' }, ...(where === 'query' && { allowEmptyValue: true }) }
      : { schema: schemas.of(schema, 'input') }),
  }
}

function responseOf(
  status: string,
  { description, content }: ResponseDoc,
  schemas: Schemas,
): object {
  if (content === null) return { description }
  if (content !== undefined) {
    const { type, schema } = content
    return { description, content: { [type]: { schema: schemas.of(schema, 'output') } } }
  }
  if (Number(status) < 400) return { description }
  return {
    description,
    content: { 'application/problem+json': { schema: schemas.of(problem, 'output') } },
  }
}
