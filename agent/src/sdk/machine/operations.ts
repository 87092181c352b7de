/** The commands and queries of a definition, checked, and their calls as bytes. */

import { kindOf, quote } from './bad-value.ts'
import { decode } from './cbor/decode.ts'
import { encode } from './cbor/encode.ts'
import type { ForVisitors } from './contract/caller.ts'
import type { Definition, Schema } from './definition.ts'
import { hasDefault } from './parameters.ts'

/** This is far below the limit of the state, so that no client can send arguments that are too deep to be stored there. */
export const ARGUMENTS_DEPTH_MAX = 64
const NAME = /^[A-Za-z][\w-]{0,63}$/

export type Table<Value> = Readonly<Record<string, Value>>
export type Handler = (state: object, args: unknown, context?: object) => unknown
export type AnyDefinition = Definition<object, Table<Schema>, Table<Handler>, Table<Handler>> &
  ForVisitors<string, unknown>

export interface Operation {
  readonly kind: 'command' | 'query'
  readonly name: string
  readonly run: Handler
  /** Whether the handler's arguments have a default value, as in `(state, by = 1)`. */
  hasDefault(): boolean
  readonly schema: Schema | undefined
}

export type Operations = ReadonlyMap<string, Operation>

/** @throws TypeError that names the mistake. Authors write JavaScript too. */
export function operationsOf({
  commands,
  queries = {},
  schemas = {},
}: Pick<AnyDefinition, 'commands' | 'queries' | 'schemas'>): Operations {
  if (typeof commands !== 'object' || commands === null) {
    throw badDefinition('commands must be an object of functions')
  }
  const operations = new Map<string, Operation>()
  const add = (kind: Operation['kind'], handlers: Table<Handler>): void => {
    for (const [name, handler] of Object.entries(handlers)) {
      if (operations.has(name)) throw badDefinition(`${name} is both a command and a query`)
      checkHandler(kind, name, handler)
      const schema = Object.hasOwn(schemas, name) ? schemas[name] : undefined
      operations.set(name, {
        kind,
        name,
        run: handler.bind(handlers),
        hasDefault: () => hasDefault(handler, 1),
        schema,
      })
    }
  }
  add('command', commands)
  add('query', queries)
  for (const [name, schema] of Object.entries(schemas)) {
    if (!operations.has(name)) throw badDefinition(`schemas.${name} has no command or query`)
    if (typeof schema?.['~standard']?.validate !== 'function') {
      throw badDefinition(`schemas.${name} must be a Standard Schema, such as z.object({…})`)
    }
  }
  return operations
}

export function checkName(kind: string, name: string): void {
  if (!NAME.test(name)) {
    const rule = 'a letter, and then at most 63 letters, digits, "_" and "-"'
    throw badDefinition(`the name of the ${kind} ${quote(name)} must be ${rule}`)
  }
}

function checkHandler(kind: Operation['kind'], name: string, handler: unknown): void {
  checkName(kind, name)
  if (kind === 'command' && name === 'query') {
    throw badDefinition('rename the command query: gateways take a POST to /query for a read')
  }
  if (typeof handler !== 'function') {
    throw badDefinition(`the ${kind} ${name} must be a function, but is ${kindOf(handler)}`)
  }
  if (handler.constructor.name === 'AsyncFunction') throw badDefinition(notAsync(kind, name))
}

export function badDefinition(problem: string): TypeError {
  return new TypeError(`defineMachine: ${problem}`)
}

function notAsync(kind: Operation['kind'], name: string): string {
  return `the ${kind} ${name} must not be async or return a promise; await in the caller, and pass the outcome as an argument`
}

/** Encodes `{ [name]: args }` in CBOR. Commands are stored, so this never changes. @throws BadValue */
export function encodeCall(name: string, args: unknown): Uint8Array {
  const call: Record<string, unknown> = {}
  call[name] = args
  return encode(call, { depthMax: ARGUMENTS_DEPTH_MAX })
}

/** Returns the function that runs an encoded call. Each run gets its own copy of the arguments, so the state may keep them. */
export function runnerOf(operations: Operations, kind: Operation['kind']) {
  return (state: object, bytes: Uint8Array, context?: object): unknown => {
    const call = decode(bytes)
    const [name = ''] = Object.keys(call)
    return runOperation(operations, { kind, name, args: call[name] }, state, context)
  }
}

export function runOperation(
  operations: Operations,
  { kind, name, args }: Pick<Operation, 'kind' | 'name'> & { readonly args: unknown },
  state: object,
  context?: object,
): unknown {
  const operation = operations.get(name)
  if (operation?.kind !== kind) throw new Error(`this version has no ${kind} ${quote(name)}`)
  const result = operation.run(state, args, context)
  if (!(result instanceof Promise)) return result
  // An unhandled rejection of the promise would be a second error.
  result.catch(() => {})
  throw new TypeError(notAsync(kind, name))
}

export function samplesOf(
  { samples = [] }: Pick<AnyDefinition, 'samples'>,
  operations: Operations,
): Uint8Array[] {
  return samples.map((sample, at) => {
    const [name = '', args] = Array.isArray(sample) ? sample : []
    const operation = operations.get(name)
    if (operation?.kind !== 'command')
      throw badDefinition(`samples[${at}] must be [the name of a command, its arguments]`)
    if (args !== undefined) return encodeCall(name, args)
    return encodeCall(name, !operation.schema && operation.hasDefault() ? undefined : {})
  })
}
