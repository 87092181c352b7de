/** Who calls a state machine, how it refuses them, and what a definition says about visitors. */

/**
 * Who has sent a request. A timer, an action and a sample have no headers, and null in the other fields.
 * @example
 * const nameOf = ({ user, token, address }: Caller) => user ?? token ?? address ?? 'unknown'
 */
export interface Caller<Auth = unknown> {
  /** The request has come through a site. */
  readonly isVisitor: boolean
  /** The visitor's IP address. */
  readonly address: string | null
  /** The request's headers, by their names in lower case. The sender chooses them. */
  readonly headers: Readonly<Record<string, string | undefined>>
  /** The user that the site has verified. */
  readonly user: string | null
  /** The name of the store's token. */
  readonly token: string | null
  /** What `authenticate` has returned. */
  readonly auth: Auth | null
}

export const NO_CALLER: Caller<never> = Object.freeze({
  isVisitor: false,
  address: null,
  headers: Object.freeze({}),
  user: null,
  token: null,
  auth: null,
})

/**
 * Refuses the request, and undoes all that the command has written.
 * @param code for programs: A-Z, 0-9 and `_`, at most 64 characters
 * @example
 * return reject('SOLD_OUT', { status: 409, message: `${item} is sold out`, data: { item } })
 */
export type Reject = (code: string, details?: RejectionDetails) => never

export interface RejectionDetails {
  /** The HTTP status, from 400 to 499, except 421. Default: 422. */
  readonly status?: number
  /** A text for people. The response has it as `detail`. */
  readonly message?: string
  /** Details for programs. They are sent as JSON, like a result. */
  readonly data?: unknown
  /** The seconds for the header `Retry-After`. They are rounded up. */
  readonly retryAfter?: number | undefined
}

/**
 * The variables of `machine deploy --env-file`.
 * @example
 * const headersFor = ({ API_KEY = '' }: Env) => ({ 'X-Api-Key': API_KEY })
 */
export type Env = Readonly<Record<string, string | undefined>>

export interface ForVisitors<Name, Auth> {
  /** The commands and queries that visitors of a site may call. A path such as `/` opens the routes at and below it. */
  readonly public?: readonly Name[]
  /**
   * Runs before each request, and returns its `caller.auth`. Write it above the commands, so that they know its type.
   * @example
   * authenticate: async ({ headers }) => (await jwtVerify(headers['x-jwt'] ?? '', keys)).payload
   */
  readonly authenticate?: (
    caller: Omit<Caller, 'auth'>,
    context: {
      readonly env: Env
      readonly reject: Reject
      /** A visitor's `?token=`. If you read it, it is no argument of the query. `{ ...context }` leaves it out. */
      readonly urlToken: string | null
    },
  ) => Auth | Promise<Auth>
}

/** @throws TypeError that names the mistake */
export function checkForVisitors(
  { public: names = [], authenticate }: ForVisitors<string, unknown>,
  exists: (name: string) => boolean,
): void {
  if (authenticate !== undefined && typeof authenticate !== 'function')
    throw new TypeError('defineMachine: authenticate must be a function')
  if (!Array.isArray(names)) throw new TypeError('defineMachine: public must be a list of names')
  for (const name of names) {
    if (typeof name === 'string' && exists(name)) continue
    throw new TypeError(
      `defineMachine: public has ${JSON.stringify(name)}, which is no command or query`,
    )
  }
}
