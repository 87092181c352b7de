/**
 * Routes without `Request` and `Response`, which cost more than all else in a command. `defineMachine` offers them beside its
 * ordinary `routes`. This is no interface for authors. But a deployed bundle has its own copy of `defineMachine`, and is
 * stored, so this interface never changes.
 */

/** The property of a state machine that has its `PlainRoutes`. */
export const PLAIN_ROUTES: unique symbol = Symbol.for('raft-nginx.plain-routes.1')

/** The property of such a state machine that creates another instance: a module exports only one, as its default. */
export const NEW_INSTANCE: unique symbol = Symbol.for('raft-nginx.new-instance.1')

export interface PlainRequest {
  readonly method: string
  /** What follows `/fsm/<name>`, as sent: it begins with a slash. */
  readonly path: string
  /** With its question mark, or empty. */
  readonly search: string
  readonly body: Uint8Array
  /** As in `MachineHost`. The caller of the routes answers if these errors are not caught. */
  propose(command: Uint8Array, requested?: Uint8Array): Promise<Uint8Array>
  query(query: Uint8Array): Promise<Uint8Array>
}

export interface PlainResponse {
  readonly status: number
  /** Without `Content-Length`. */
  readonly headers: Readonly<Record<string, string>>
  readonly body: string | Uint8Array
}

export type PlainRoutes = (request: PlainRequest) => Promise<PlainResponse>
