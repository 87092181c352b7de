/**
 * Access control by tokens, for every HTTP request. Tokens are off until `raft-nginx acl bootstrap` creates the first
 * one. Until then a request needs none, but a token that it has all the same counts on operators' routes; one with
 * scopes counts everywhere. `mayIgnoreToken` in `admission.ts` has an exception.
 *
 *     request ─► callerOf            finds the token of X-Consul-Token or Authorization
 *             ─► checkPermission     may this caller use the route at all?
 *             ─► the route's handler ─► checkRead, checkWrite, checkOperations, …: the rules for each key
 *
 * Tokens are stored in the replicated state machine (`features/tokens/acl.ts`), so a revoked token stops working on a node
 * as soon as that node has applied the revocation. Requests that wait (blocking queries, watches) must therefore check
 * again before they answer: `Caller.rights()` always returns the current rights.
 */
import { createHash } from 'node:crypto'
import { SCOPED_MARK, type Scopes } from '../../shared/model/scopes.ts'
import { isWrite, type Operation } from '../store-api/kv/transaction.ts'
import { CONSUL_PATHS, type ConsulTarget } from './consul-errors.ts'
import type { Head } from './head.ts'
import { isRefusal, type Refusal, refuse } from './reply.ts'

/**
 * What a route demands of the caller's token, once tokens are on:
 * - `open`: nothing
 * - `token`: any token
 * - `brief`: any token, but none for `?brief=1`
 * - `keys`: the rules of the token decide for each key; the handler checks them
 * - `monitor`: a token with the role monitor or admin
 * - `viewer`: the same, or a token with scopes
 * - `scoped`: a token with the role admin, or with scopes; the handler checks them
 * - `admin`: a token with the role admin
 */
export type Permission =
  'open' | 'token' | 'brief' | 'keys' | 'monitor' | 'viewer' | 'scoped' | 'admin'

/** What a caller may do at this moment. */
export interface Rights {
  readonly role: 'client' | 'monitor' | 'admin'
  /** public id of the token; null if the request has none that counts */
  readonly accessor: string | null
  /** of that token */
  readonly name?: string
  /** may do everything: an admin, or a request without a token while tokens are off */
  readonly unrestricted: boolean
  readonly rules: KeyRules
  readonly scopes: Scopes
}

export interface KeyRules {
  readonly list: readonly { readonly prefix: string; readonly access: 'deny' | 'read' | 'write' }[]
  mayRead(key: Uint8Array): boolean
  mayWrite(key: Uint8Array): boolean
  mayReadAll(prefix: Uint8Array): boolean
  mayWriteAll(prefix: Uint8Array): boolean
  mayReadAny(prefix: Uint8Array): boolean
  readonly mayWriteAny: boolean
}

/** The tokens that this node has applied. `enabled` and `rightsOf` throw while they cannot be read. */
export interface Tokens {
  readonly enabled: boolean
  /** Null if the text cannot be the secret of a token. */
  hashOf(secret: string): string | null
  /** The rights of that token, also while tokens are off. @param hash null: the request has no token */
  rightsOf(hash: string | null): Rights | 'unknown' | 'expired'
}

type Query = ReadonlyMap<string, string>

/** Who sent a request. */
export interface Caller {
  /** The rights at this moment; or the refusal, if the token is unknown, revoked or expired. */
  rights(): Rights | Refusal
}

const TOKENS_UNREADABLE = refuse(
  503,
  'NOT_SERVING',
  'this node cannot read its tokens yet, so it cannot check permissions; try another node',
)
export const BAD_TOKEN: Refusal = {
  ...refuse(401, 'BAD_TOKEN', 'this token is unknown, revoked or expired'),
  challenge: true,
}
const TOKEN_NEEDED: Refusal = {
  ...refuse(
    401,
    'TOKEN_NEEDED',
    'Permission denied: send a token as X-Consul-Token or Authorization: Bearer',
  ),
  challenge: true,
}
const FORBIDDEN = refuse(
  403,
  'FORBIDDEN',
  'Permission denied: the role and rules of this token do not allow this request',
)
const TOKEN_IN_QUERY = refuse(
  400,
  'TOKEN_IN_QUERY',
  'send the token as X-Consul-Token or Authorization: Bearer. This token was in the query string, which ends up in access logs: revoke this token',
)

/** A token in the query is accepted only from Consul's clients, some of which have no other way. */
export function callerOf(
  acl: Tokens,
  head: Pick<Head, 'token'> & Partial<Pick<Head, 'fromTls' | 'browser'>>,
  { path, query, route }: ConsulTarget & { readonly route: { readonly operatorsOnly: boolean } },
): Caller {
  const isConsul = query.has('token') && CONSUL_PATHS.test(path)
  const token = head.token ?? ((isConsul && query.get('token')) || null)
  const hash = token === null ? null : acl.hashOf(token)
  const isForOperators = route.operatorsOnly || head.fromTls === true
  return {
    rights() {
      try {
        if (!acl.enabled)
          return rightsWhileOff(acl, hash, isForOperators) ?? staleRights(acl, head, isForOperators)
        if (query.has('token') && !isConsul) return TOKEN_IN_QUERY
        if (token !== null && hash === null) return BAD_TOKEN
        const rights = acl.rightsOf(hash)
        return typeof rights === 'string' ? BAD_TOKEN : rights
      } catch {
        return TOKENS_UNREADABLE
      }
    },
  }
}

/** Clients may get their tokens before tokens are on, and may send any text meanwhile, as those of Consul do. Null: it is not valid. */
function rightsWhileOff(acl: Tokens, hash: string | null, isForOperators: boolean): Rights | null {
  const rights = acl.rightsOf(hash)
  if (typeof rights === 'string') return null
  const counts = hash === null || isForOperators || isScoped(rights)
  return counts ? rights : (acl.rightsOf(null) as Rights)
}

/**
 * While tokens are off, a token that is not valid counts as none, as in release 1.1.0. But a limited one must not gain its
 * user's rights by being revoked, and the page has to learn of a wrong one.
 */
function staleRights(
  acl: Tokens,
  { token, fromTls, browser }: Parameters<typeof callerOf>[1],
  isForOperators: boolean,
): Rights | Refusal {
  const isRefused = isForOperators && (fromTls || browser || token?.startsWith(SCOPED_MARK))
  return isRefused ? BAD_TOKEN : (acl.rightsOf(null) as Rights)
}

/** The rights of the token in the request's headers, on any route and also while tokens are off. Null: it has none. */
export function presentedRights(acl: Tokens, head: Pick<Head, 'token'>): Rights | Refusal | null {
  const target = { path: '', query: new Map(), route: { operatorsOnly: true } }
  const rights = callerOf(acl, head, target).rights()
  return isRefusal(rights) || rights.accessor !== null ? rights : null
}

/** Whether the caller may use a route. For `keys` routes the handler then checks the keys one by one. */
export function checkPermission(
  caller: Caller,
  permission: Permission,
  query: Query,
): Refusal | null {
  if (permission === 'open' || (permission === 'brief' && isBrief(query))) return null
  const rights = caller.rights()
  if ('kind' in rights) return rights
  if (permission === 'keys' || rights.unrestricted) return null
  if (permission === 'token' || permission === 'brief')
    return rights.accessor === null ? permissionDenied(rights) : null
  const { forMonitors, forScopes, lack } = OPERATORS[permission]
  const isAllowed = (forMonitors && rights.role === 'monitor') || (forScopes && isScoped(rights))
  return isAllowed ? null : permissionDenied(rights, lack)
}

const OPERATORS = {
  monitor: { forMonitors: true, forScopes: false, lack: 'the role monitor or admin' },
  viewer: { forMonitors: true, forScopes: true, lack: 'the role monitor or admin, or a scope' },
  scoped: { forMonitors: false, forScopes: true, lack: 'the role admin, or a scope' },
  admin: { forMonitors: false, forScopes: false, lack: 'the role admin' },
} as const

function isScoped({ scopes }: Rights): boolean {
  return scopes.list.length > 0
}

/** 401 without a token, 403 if the token lacks the right. */
function permissionDenied({ accessor, scopes }: Rights, lack?: string): Refusal {
  if (accessor === null) return TOKEN_NEEDED
  if (lack === undefined && scopes.list.length === 0) return FORBIDDEN
  return refuse(403, 'FORBIDDEN', scopes.lacking(lack ?? 'a --rule for these keys'))
}

/** `/status?brief=1` only names the leader. Gateways request it without a token. */
function isBrief(query: Query): boolean {
  return query.get('brief') === '1'
}

type HasCaller = { readonly caller: Caller }

export function checkRead({ caller }: HasCaller, key: Uint8Array): Refusal | null {
  return check(caller, ({ rules }) => rules.mayRead(key))
}

/** Requires the right to read every possible key with this prefix: for answers that must not be filtered. */
export function checkReadAll({ caller }: HasCaller, prefix: Uint8Array): Refusal | null {
  return check(caller, ({ rules }) => rules.mayReadAll(prefix))
}

/** Requires the right to write all of these keys. */
export function checkWrite({ caller }: HasCaller, keys: readonly Uint8Array[]): Refusal | null {
  return check(caller, ({ rules }) => keys.every(key => rules.mayWrite(key)))
}

/** Requires the right to write every possible key with this prefix. */
export function checkWriteAll({ caller }: HasCaller, prefix: Uint8Array): Refusal | null {
  return check(caller, ({ rules }) => rules.mayWriteAll(prefix))
}

/** Requires the right to read some key with this prefix: for answers that leave out unreadable keys. */
export function checkReadAny({ caller }: HasCaller, prefix: Uint8Array): Refusal | null {
  return check(caller, ({ rules }) => rules.mayReadAny(prefix))
}

/**
 * Refuses the whole transaction if one operation is not allowed. `get-tree` needs only some readable key, since its rows
 * are filtered afterwards, as in Consul.
 */
export function checkOperations(
  { caller }: HasCaller,
  operations: readonly Operation[],
): Refusal | null {
  return check(caller, ({ rules }) =>
    operations.every(operation => {
      const { verb, key } = operation
      if (verb === 'delete-tree') return rules.mayWriteAll(key)
      if (verb === 'get-tree') return rules.mayReadAny(key)
      return isWrite(operation) ? rules.mayWrite(key) : rules.mayRead(key)
    }),
  )
}

/** Sessions exist to lock keys, and locking is a write: requires the right to write some key. */
export function checkSessionUse({ caller }: HasCaller): Refusal | null {
  return check(caller, ({ rules }) => rules.mayWriteAny)
}

/** Only the token that created a session may renew or destroy it, since its end releases locks or deletes keys. */
export function checkSessionOwner({ caller }: HasCaller, id: string): Refusal | null {
  return check(caller, rights => ownerTag(rights) !== null && id.startsWith(`${ownerTag(rights)}-`))
}

/** True for the ids of sessions that the caller may list. */
export function ownSessionFilter({ caller }: HasCaller): (id: string) => boolean {
  const rights = caller.rights()
  if (isRefusal(rights)) return () => false
  const tag = ownerTag(rights)
  return id => rights.unrestricted || (tag !== null && id.startsWith(`${tag}-`))
}

/** The first eight characters of the ids of the caller's sessions. Null if tokens are off. */
export function sessionOwnerTag({ caller }: HasCaller): string | null {
  const rights = caller.rights()
  return isRefusal(rights) ? null : ownerTag(rights)
}

/** True for keys that the caller may see. Null: all keys, so that nothing needs to be filtered. */
export function readableKeyFilter({ caller }: HasCaller): ((key: Uint8Array) => boolean) | null {
  const rights = caller.rights()
  if (isRefusal(rights)) return () => false
  return rights.unrestricted ? null : key => rights.rules.mayRead(key)
}

/**
 * The public id of the caller's token, or null. An `Idempotency-Key` is bound to it: the same key from another token
 * is another request.
 */
export function accessorOf({ caller }: HasCaller): string | null {
  const rights = caller.rights()
  return isRefusal(rights) ? null : rights.accessor
}

/** Whether tokens are off, and the request has none that counts. */
export function needsNoToken(caller: Caller): boolean {
  const rights = caller.rights()
  return !isRefusal(rights) && rights.unrestricted && rights.accessor === null
}

function ownerTag({ accessor, unrestricted }: Rights): string | null {
  if (unrestricted && accessor === null) return null
  return createHash('sha256')
    .update(`session of ${accessor ?? 'anonymous'}`)
    .digest('hex')
    .slice(0, 8)
}

function check(caller: Caller, isAllowed: (rights: Rights) => boolean): Refusal | null {
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  return rights.unrestricted || isAllowed(rights) ? null : permissionDenied(rights)
}
