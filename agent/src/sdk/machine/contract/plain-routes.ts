/**
 * What `defineMachine` offers besides a `MemoryMachine`: above all routes without `Request` and `Response`, which cost more
 * than all else in a command. This is no interface for authors. But a deployed bundle has its own copy of `defineMachine`,
 * and is stored, so this interface never changes.
 */
import type { FieldError } from '../../../types/field-errors.ts'
import type { Caller, ForVisitors } from './caller.ts'

/** The property of a state machine that has its `PlainRoutes`. */
export const PLAIN_ROUTES: unique symbol = Symbol.for('raft-nginx.plain-routes.1')

/** The property of such a state machine that creates another instance: a state machine exports only one, as its default. */
export const NEW_INSTANCE: unique symbol = Symbol.for('raft-nginx.new-instance.1')

/** An instance has this property if its definition has `public`. Bundles before 1.6.0 lack it. */
export const WITH_CALLERS: unique symbol = Symbol.for('raft-nginx.with-callers.1')

export interface WithCallers extends ForVisitors<string, unknown> {
  /** @param caller is called only if the query reads its caller */
  query(query: Uint8Array, caller?: () => Caller): Uint8Array
}

export function withCallersIn(machine: object): WithCallers | undefined {
  return Reflect.get(machine, WITH_CALLERS)
}

/** A machine with a database has only this property, with what its author has passed to `defineMachine`. */
export const DATABASE_DEFINITION: unique symbol = Symbol.for('raft-nginx.database-definition.1')

export interface PlainRequest {
  readonly method: string
  /** The part of the path after `/fsm/<name>`, as it was sent. It begins with a slash. */
  readonly path: string
  /** The query string with its question mark, or an empty string. */
  readonly search: string
  readonly body: Uint8Array
  /** The request has come through a site. Hosts set this only if the state machine lists something as `public`. */
  readonly isVisitor?: boolean
  /** The request has an `Idempotency-Key`. */
  readonly hasKey?: boolean | undefined
  /** This and `query` work like the methods of `MachineHost`. If the routes do not catch their errors, the host responds. */
  propose(command: Uint8Array, requested?: Uint8Array): Promise<Uint8Array>
  query(query: Uint8Array): Promise<Uint8Array>
}

export interface PlainResponse {
  readonly status: number
  /** The headers do not include `Content-Length`. */
  readonly headers: Readonly<Record<string, string>>
  readonly body: string | Uint8Array
}

export type PlainRoutes = (request: PlainRequest) => Promise<PlainResponse>

export const COMPARED_STATE: unique symbol = Symbol.for('raft-nginx.compared-state.1')

export interface HasComparedState {
  /** Called right after `snapshot`. Returns what nodes compare in its place; null: the snapshot itself. */
  readonly [COMPARED_STATE]?: () => Uint8Array | null
}

/** What nodes compare of a state machine whose `snapshot` has just returned these bytes. */
export function comparedState(machine: object, snapshot: Uint8Array): Uint8Array {
  return (machine as HasComparedState)[COMPARED_STATE]?.() ?? snapshot
}

export const INSIDES: unique symbol = Symbol.for('raft-nginx.insides.1')

/** What a deployment checks in a short form in memory. */
interface Insides {
  readonly state: object
  /** What `state()` has returned. */
  readonly initial: object
  /** The author's functions. */
  readonly commands: readonly unknown[]
  /** The definition that the author has passed to `defineMachine`. Bundles before 1.7.0 lack it. */
  readonly definition?: object
  /** Names a field that the last snapshot has left out. Bundles before 1.7.0 lack it. */
  readonly leftOut?: string | undefined
}

export interface HasInsides {
  readonly [INSIDES]?: () => Insides
}

/** Returns null for any other kind of state machine, and for a bundle of 1.5.0. */
export function insidesOf(machine: object): Insides | null {
  return (machine as HasInsides)[INSIDES]?.() ?? null
}

const TITLES = { 400: 'Bad Request', 404: 'Not Found', 405: 'Method Not Allowed' }

/** Builds the same response as the store's `problemReply`, which a deployed bundle cannot import. */
export function problemResponse(
  status: keyof typeof TITLES,
  fields: { code: string; detail: string; errors?: readonly FieldError[] | undefined },
): PlainResponse {
  const title = TITLES[status]
  const body = { type: 'about:blank', title, status, ...fields, leader: null, retryable: false }
  const headers = { 'Content-Type': 'application/problem+json' }
  return { status, headers, body: `${JSON.stringify(body)}\n` }
}
