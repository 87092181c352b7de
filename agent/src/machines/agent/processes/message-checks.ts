/**
 * The checks of all that a state machine's process sends. Any package that the machine imports can write to the channel, so the agent uses
 * only what these schemas return. A message that does not fit ends the process. What an honest machine can cause, such as a long
 * error text, is cut or left out instead.
 *
 * A new call, reply or field in shared/protocol.ts is a type error until it has a schema here.
 */
import { z } from 'zod'
import type { Check } from '../../../lib/children/channel.ts'
import { BEYOND_LATIN1 } from '../../../lib/children/plain-data.ts'
import { decodeOrNull } from '../../../lib/pure/bytes.ts'
import { WHOLE_DATABASE_MS } from '../../../types/machine-data.ts'
import { LOG_CHARS_MAX, TIME_MS_MAX } from '../../../types/machine-logs.ts'
import { PARTS } from '../../../types/machine-parts.ts'
import { changedRows } from '../../../types/machine-repair.ts'
import { DATABASE_MIB, MACHINE_NAME } from '../../../types/machines.ts'
import { CALL_SECONDS, HANDLERS_MAX } from '../../shared/call-counts.ts'
import { decodeBatch, PART_BYTES } from '../../shared/database-formats.ts'
import {
  type AgentEnd,
  type PassedResponse,
  type ProcessEnd,
  REPORTED_LINES_MAX,
} from '../../shared/protocol.ts'
import { VERDICTS } from '../../shared/request-state.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'
import { requestHead, routeStage } from '../requests/request-head.ts'
import { allowedHeaders } from './response-headers.ts'

const MIB = 2 ** 20
/** A file also has free pages, so it can be larger than the limit for its used ones. */
const PARTS_MAX = (8 * DATABASE_MIB.max * MIB) / PART_BYTES
/** A batch may be twice as large as the largest command. */
const BATCH_BYTES_MAX = 8 * MIB
const DAY_MS = 86_400_000
/** A report keeps at most this many errors, and as many failing timers. */
const REPORTED_MAX = 100
const WARNINGS_MAX = 1_000

/** Stops at the first bad item, where `z.array` would collect an issue for each of a million. Items beyond `kept` are left out. */
function listOf<Item>(item: { parse(given: unknown): Item }, kept?: number) {
  return z
    .custom<unknown[]>(Array.isArray, 'expected a list')
    .transform(items => items.slice(0, kept).map(each => item.parse(each)))
}

/** A slice alone would keep the whole text in memory. */
function textOf(kept: number) {
  return z
    .string()
    .transform(text => (text.length > kept ? structuredClone(text.slice(0, kept)) : text))
}

function bytesOf(max: number) {
  const fits = (value: unknown): boolean => value instanceof Uint8Array && value.length <= max
  return z.custom<Uint8Array>(fits, `expected at most ${max} bytes`)
}

/** The maximum is far below 2^53, so that the sums in the records stay integers. */
const count = z
  .int()
  .min(0)
  .max(2 ** 48)
const time = z.number().min(0).max(TIME_MS_MAX)
const request = z.int()
const text = textOf(1_000)
const longText = textOf(16_000)
const line = text.transform(given => given.replace(/\p{Cc}+/gu, ' '))
const warnings = listOf(longText, WARNINGS_MAX)
const name = z.string().regex(MACHINE_NAME)
const hash = z.string().regex(/^[0-9a-f]{32,64}$/)
const digest = z.string().regex(/^[0-9a-f]{1,8}-[0-9a-f]{1,8}$/)
const parts = count.max(PARTS_MAX)
const part = bytesOf(2 * PART_BYTES)
const nothing = z.unknown().transform((): void => {})
const body = z.custom<string | null>(isBody, 'expected bytes')

/** With a wider character, more bytes would be sent than `Content-Length` says. */
function isBody(given: unknown): boolean {
  return given === null || (typeof given === 'string' && !BEYOND_LATIN1.test(given))
}

const batch = z
  .object({
    after: count,
    bytes: bytesOf(BATCH_BYTES_MAX),
    ms: z
      .number()
      .min(0)
      .transform(ms => Math.min(ms, DAY_MS)),
    requests: listOf(request),
    stateBytes: count.exactOptional(),
    database: z
      .object({ base: digest, digest, timeMs: time, repaired: changedRows.exactOptional() })
      .exactOptional(),
  })
  .refine(({ database, bytes }) => !database || hasValidHead(bytes), 'expected a batch of pages')

/** The head of a batch is checked, because its `attempt` becomes a part of keys. */
function hasValidHead(bytes: Uint8Array): boolean {
  const head = decodeOrNull(decodeBatch, bytes)
  return head !== null && head.parts <= PARTS_MAX && /^[0-9a-f]{0,32}$/.test(head.attempt)
}

const storedRange = z.object({ parts: listOf(hash, PARTS.max), start: count, end: count })

/** Each request pays for this check, and a schema of zod would take several times as long. */
const response = {
  parse(given: unknown): Required<PassedResponse> {
    const { id, kind, status, headers, body, index, verdict, hasWritten, isWatched, heldBytes } =
      Object(given)
    requireField('id', Number.isSafeInteger(id))
    if (kind === 'again' || kind === 'not-leader' || kind === 'gone') return { id, kind }
    requireField('kind', kind === 'response')
    requireField('status', Number.isInteger(status) && status >= 200 && status <= 599)
    requireField('body', isBody(body))
    requireField('index', Number.isSafeInteger(index) && index >= 0)
    requireField('verdict', VERDICTS.includes(verdict))
    // nginx would take the body of these for the response to its next request.
    const hasBody = status !== 204 && status !== 304
    const { stored } = Object(given)
    return {
      id,
      kind: 'response',
      status,
      headers: allowedHeaders(headers),
      body: hasBody ? body : '',
      index,
      verdict,
      hasWritten: hasWritten !== false,
      isWatched: hasBody && isWatched === true,
      stored: hasBody && stored ? storedRange.parse(stored) : undefined,
      heldBytes: Number.isSafeInteger(heldBytes) ? heldBytes : 0,
    }
  },
}

function requireField(field: string, isValid: boolean): void {
  if (!isValid) throw new Error(`it has sent a response with an invalid ${field}`)
}

export const outputLine = z.object({
  time,
  number: z
    .int()
    .min(1)
    .max(2 ** 40),
  handler: textOf(200).nullable(),
  kind: z.enum(['console', 'error']),
  text: textOf(LOG_CHARS_MAX),
})

const callCounts = z.object({
  handler: line.transform(given => given.slice(0, 100)),
  buckets: listOf(count, CALL_SECONDS.length + 1),
  seconds: z.number().min(0),
  errors: count,
  isFailing: z.boolean(),
})

const report = z.object({
  state: z.enum(['starting', 'running', 'differs']),
  isPublic: z.boolean().exactOptional(),
  publicCommands: z.array(z.string()).exactOptional(),
  findings: z.object({
    halt: line.nullable(),
    effects: listOf(z.enum(['timer', 'network'])).transform(effects => new Set(effects)),
    lacksInterrupt: z.boolean().exactOptional(),
    hasLateCommand: z.boolean().exactOptional(),
    heapShare: z.number().min(0),
  }),
  errors: listOf(z.object({ time, part: line, message: text, at: line.nullable() }), REPORTED_MAX),
  lines: listOf(outputLine, REPORTED_LINES_MAX.console + REPORTED_LINES_MAX.error),
  calls: listOf(callCounts, HANDLERS_MAX + 1).exactOptional(),
  timers: z
    .object({
      waiting: count,
      overdue: count.exactOptional(),
      // These are rows of a table, which an imported file may have filled.
      failing: listOf(
        z.object({ name: line.catch(''), count, attempts: count.catch(0) }),
        REPORTED_MAX,
      ),
    })
    .optional(),
})

const routeHead = requestHead.extend({
  id: request,
  caller: requestHead.shape.caller.exactOptional(),
  body: z
    .string()
    .max(VISITOR_LIMITS.commandsBytes)
    .refine(given => isBody(given)),
})

/** The arguments of the calls that the process makes. */
const CALLS = {
  readSnapshot: z.tuple([]),
  readPart: z.tuple([z.string().regex(/^[\w-][\w/-]{0,127}$/), parts]),
  readBatches: z.tuple([count]),
  prepare: z.tuple([request]),
  append: z.tuple([batch]),
  sendCommands: z.tuple([routeHead, routeStage]),
  routeEnded: z.tuple([request, z.boolean()]),
  readBarrier: z.tuple([]),
  respond: z.tuple([listOf(response)]),
  write: z.tuple([request, z.union([bytesOf(MIB), z.enum(['end', 'cut'])])]),
  push: z.tuple([listOf(z.object({ requests: listOf(request), body }))]),
  report: z.tuple([report]),
  working: z.tuple([line.nullable(), z.number().min(0).max(WHOLE_DATABASE_MS).optional()]),
} satisfies { [Name in keyof Sent]: z.ZodType<Sent[Name]> }

const taken = z.object({
  sequence: count,
  commands: count,
  parts,
  bytes: count,
  hash,
  stateBytes: count,
  stateHash: hash,
})
const checked = z.object({ taken, loss: longText.nullable(), warnings })
const migrated = z.object({ applied: count, takenAsDone: longText.exactOptional(), warnings })

/** The schemas of the process's replies to the agent's calls. */
const REPLIES = {
  load: z.object({
    name,
    isPlain: z.boolean(),
    hasDatabase: z.boolean(),
    samples: count,
    refusal: longText.nullable().exactOptional(),
    warning: longText.nullable().exactOptional(),
  }),
  tryState: checked,
  keep: checked,
  markAndKeep: taken.nullable(),
  part,
  create: migrated.extend({ digest, parts, usedBytes: count }),
  migrate: migrated.extend({ batch }),
  batchPart: part,
  fileParts: parts,
  countOpenRoutes: count,
  drain: count,
  freeze: count,
  withdraw: z.boolean(),
  countLateWork: count,
  filePart: z.object({ hash, packed: part.nullable() }),
  repair: z.union([changedRows, z.object({ refusal: longText }), z.literal('unknown')]),
  select: z.object({
    columns: listOf(z.string()),
    rows: listOf(listOf(z.union([z.number(), z.string(), z.null()]))),
  }),
} satisfies { [Name in keyof Replied]: z.ZodType<Replied[Name]> }

type Sent = { [Name in keyof AgentEnd]: Parameters<AgentEnd[Name]> }
type Results = { [Name in keyof ProcessEnd]: Awaited<ReturnType<ProcessEnd[Name]>> }
/** The results of the agent's calls, except of those that return nothing. */
type Replied = {
  [Name in keyof Results as Results[Name] extends z.output<typeof nothing>
    ? never
    : Name]: Results[Name]
}

/** The paths of all fields of a type, such as `.report.findings.halt`. */
type Paths<Type> = Type extends readonly (infer Item)[]
  ? Paths<Item>
  : Type extends Uint8Array | ReadonlySet<unknown> | string | number | boolean | null | undefined
    ? ''
    : { [Key in keyof Type & string]: `.${Key}${Paths<Type[Key]>}` }[keyof Type & string]

/** `satisfies` accepts a schema that would drop an optional field. This type names such fields, and so causes an error. */
type Complete<Schemas, Wanted> = Record<
  Exclude<Paths<Wanted>, Paths<{ [Name in keyof Schemas]: z.output<Schemas[Name]> }>>,
  never
>

const calls = new Map<unknown, z.ZodType<unknown[]>>(
  Object.entries(CALLS satisfies Complete<typeof CALLS, Sent>),
)
const replies = new Map<string, z.ZodType>(
  Object.entries(REPLIES satisfies Complete<typeof REPLIES, Replied>),
)

/** The agent acts on the class and the fields of an error, so only these get through. */
const sentError = z.object({
  kind: z.enum(['', 'NotServing']).catch(''),
  message: longText.catch('an error without a message'),
  stack: longText.catch(''),
  fields: z.object({ name: line.catch('Error'), code: line.optional().catch(undefined) }),
})

const envelope = z.object({
  id: count.nullable(),
  name: z.string().optional(),
  args: z.unknown().optional(),
  value: z.unknown().optional(),
  error: sentError.optional(),
})

export const checkMessage: Check = (message, nameOfCall) => {
  const { id, name, args, value, error } = parse(envelope, message, 'message')
  if (name !== undefined) {
    const schema = calls.get(name)
    if (schema === undefined) throw new Error('it has sent an unknown call')
    return { id, name, args: parse(schema, args, `call of ${name}`) }
  }
  const called = id === null ? undefined : nameOfCall(id)
  if (id === null || called === undefined) throw new Error('it has sent a reply to no call')
  if (error !== undefined) return { id, error }
  return { id, value: parse(replies.get(called) ?? nothing, value, `reply to ${called}`) }
}

/**
 * Gateways and clients wait for the index of a response, also before they read other data.
 * @param commit the commit index. The applied index can still lag behind a write that has been acknowledged
 */
export function upToIndex(responses: readonly PassedResponse[], commit: number): PassedResponse[] {
  return responses.map(each =>
    each.kind === 'response' && each.index > commit ? { ...each, index: commit } : each,
  )
}

function parse<Value>(schema: z.ZodType<Value>, given: unknown, what: string): Value {
  try {
    return schema.parse(given)
  } catch (error) {
    const [issue] = error instanceof z.ZodError ? error.issues : []
    if (issue === undefined) throw error
    const field = issue.path.findLast(key => typeof key === 'string')
    throw new Error(`it has sent an invalid ${what} (${field ? `${field}: ` : ''}${issue.message})`)
  }
}
