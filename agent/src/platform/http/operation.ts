/** The pieces of which the OpenAPI document consists. Each `route()` has the fields of an `OperationDoc`. */

import { z } from 'zod'
import { finding } from '../../types/rules/guard-schema.ts'
import { IDEMPOTENCY_KEY_PATTERN } from './head.ts'

/** The documentation of one endpoint. */
export interface OperationDoc {
  readonly tag: 'keys' | 'consul' | 'cluster' | 'health' | 'acl'
  readonly summary: string
  readonly parameters?: readonly Parameter[]
  readonly body?: Body
  /** By status. An error without `content` has problem JSON as its body. A function gets the features' fields of `/status`. */
  readonly responses: Responses | ((statusFields: z.ZodRawShape) => Responses)
  /** A test sends these to a real agent, in this order, so they are correct. */
  readonly examples: readonly Example[]
}

export type Responses = Readonly<Record<number, ResponseDoc>>

export interface Parameter {
  readonly name: string
  readonly in: 'path' | 'query' | 'header'
  readonly description: string
  readonly schema?: z.ZodType
}

interface Body {
  readonly type: string
  /** If possible the schema that the handler itself uses. */
  readonly schema: z.ZodType
  /** Default true. */
  readonly required?: boolean
}

export interface Content {
  readonly type: string
  readonly schema: z.ZodType
}

export interface ResponseDoc {
  readonly description: string
  /** null: the response has no body */
  readonly content?: Content | null
}

export interface Example {
  readonly name: string
  /** Path and query, percent-encoded. Default: the path of the route, if it has no parameter. */
  readonly target?: string
  readonly headers?: Readonly<Record<string, string>>
  /** A string is sent as it is, everything else as JSON. */
  readonly body?: unknown
  readonly status: number
}

export const JSON_TYPE = 'application/json'
export const TEXT_TYPE = 'text/plain; charset=utf-8'

export function query(name: string, description: string, schema?: z.ZodType): Parameter {
  return { name, in: 'query', description, ...(schema && { schema }) }
}

export function inPath(name: string, description: string, schema?: z.ZodType): Parameter {
  return { name, in: 'path', description, ...(schema && { schema }) }
}

export function header(name: string, description: string, schema?: z.ZodType): Parameter {
  return { name, in: 'header', description, ...(schema && { schema }) }
}

/** The body of most errors: see `problemReply`. */
export const problem = z
  .strictObject({
    type: z.literal('about:blank'),
    title: z.string(),
    status: z.int().min(400).max(599),
    code: z.string().describe('Identifies the error for programs; never changes.'),
    detail: z.string().describe('Explains the error to people.'),
    errors: z
      .array(z.strictObject({ field: z.string(), message: z.string() }))
      .optional()
      .describe(
        'The mistakes by field. The field `index`: the rule or site was changed meanwhile.',
      ),
    findings: z
      .array(finding)
      .optional()
      .describe('With GUARD_REFUSED and SERVERS_SILENT: what the guards have found.'),
    leader: z.strictObject({ id: z.string(), address: z.string() }).nullable(),
    retryable: z.boolean().describe('Nothing was changed, so the same request can be sent again.'),
  })
  .meta({ id: 'Problem' })

/** For responses without a body. */
export const NO_BODY = null

export function jsonContent(schema: z.ZodType): Content {
  return { type: JSON_TYPE, schema }
}

export const TEXT = { type: TEXT_TYPE, schema: z.string() } as const

export const THROUGH_GATEWAY: Responses = {
  403: { description: 'The request came through a gateway, or its token lacks the role.' },
}

/** Errors of every route that writes to the log. */
export const WRITE_PROBLEMS: Readonly<Record<number, ResponseDoc>> = {
  421: {
    description:
      'This node is not the leader; nothing was changed. Gateways send the request on to the leader themselves.',
  },
  422: {
    description:
      'This Idempotency-Key was used for a different request before; nothing was changed.',
  },
  503: {
    description:
      'There is no leader, or too many requests are waiting; nothing was changed. See Retry-After.',
  },
  504: { description: 'Not committed in time; the change may still take effect.' },
}

// Parameters of several routes. A test checks that the handlers read exactly the documented ones.

export const index = z.int().min(0)

export const IDEMPOTENCY = header(
  'Idempotency-Key',
  'A random value for each request. A request that is repeated with the same value takes effect only once.',
  z.string().regex(IDEMPOTENCY_KEY_PATTERN),
)
export const PREFER = header(
  'Prefer',
  'wait=N: while nobody leads, a write waits at most N seconds for a leader. wait=0 fails at once.',
  z.string(),
)
export const MIN_INDEX = header(
  'X-Raft-Min-Index',
  'Wait until this node has applied this log index. Use the X-Raft-Index of an earlier response to see its effect.',
  index,
)
export const IF_MATCH = header(
  'If-Match',
  'Only if this is the ETag of the key.',
  z.string().regex(/^"[0-9]+"$/),
)
export const MAX_STALE = query(
  'max_stale',
  'Answer 503 if this node last heard from a leader longer ago than this, such as 500ms.',
)
export const STALE = query(
  'stale',
  "Read this node's own data, which may be old. Has no value. Without it, the read is linearizable.",
)
export const CONSISTENT = query(
  'consistent',
  'A linearizable read, which is the default. Has no value.',
)
/** Parameters of a blocking query. */
export const BLOCKING = [
  query('index', 'Wait until X-Consul-Index is higher than this.', index),
  query('wait', 'How long to wait, such as 30s; at most 10m.'),
]
/** Parameters of all reads in Consul's format. */
export const READ_CONSISTENCY = [STALE, CONSISTENT, MAX_STALE, MIN_INDEX]
