/**
 * Creates, changes and revokes access tokens, and switches tokens on and off, for the routes in
 * `routes.ts`. An accessor is a token's public id. Only the leader changes tokens: its state
 * machine has every acknowledged change, so checks such as "the last admin token stays" never work
 * on old data.
 *
 * `Acl` holds the tokens that this node has applied. A token's `rules` give access to keys by
 * prefix, and `allow` lists its scopes: what else it may change, such as `pool:shop`. A
 * `RecordedWrite` pairs an `operation` on the store with an `object`, which describes that change
 * for the cluster's history.
 */

import { assert } from '../../lib/pure/assert.ts'
import { parseDuration } from '../../lib/pure/duration.ts'
import { type Refusal, refuse } from '../../platform/http/reply.ts'
import { SCOPED_MARK } from '../../types/scopes.ts'
import { type Acl, switchWrite, TOKENS, type Token } from './acl.ts'
import type { CreatedToken, NewToken, SwitchJson, TokenChange, TokenJson } from './api-types.ts'
import {
  commitWrites,
  type RecordedWrite,
  switchHistoryObject,
  tokenHistoryObject,
  type Writer,
} from './recording.ts'
import {
  ANONYMOUS,
  hashSecret,
  newAccessor,
  newSecret,
  type StoredToken,
  scopesFault,
  type TokenFields,
} from './token.ts'

/**
 * The number of tokens is limited, because each node reads all tokens again whenever one of them
 * changes.
 */
const TOKENS_MAX = 1_000
/** The maximum size of one stored token. */
const TOKEN_BYTES_MAX = 12 * 1024

const NO_TOKEN = refuse(404, 'NOT_FOUND', 'no token has this accessor; see "raft-nginx acl list"')
const TOO_LARGE = refuse(
  413,
  'TOO_LARGE',
  `the token's definition exceeds ${TOKEN_BYTES_MAX} bytes; give it fewer or shorter rules`,
)
const TOO_MANY = refuse(
  409,
  'TOO_MANY_TOKENS',
  `there are ${TOKENS_MAX} tokens already, which is the maximum; delete one first`,
)
const LAST_ADMIN = refuse(
  409,
  'LAST_ADMIN',
  'at least one admin token without expiry must remain, or nobody could manage tokens. Create another admin token first, or switch tokens off',
)
const CONFLICT = refuse(
  409,
  'CONFLICT',
  'another request has changed the same token at the same time; nothing was written, try again',
)
const BOOTSTRAPPED = refuse(
  403,
  'BOOTSTRAPPED',
  'the first token has already been created. If it is lost, create an empty file acl-bootstrap-reset in the raft_dir of the leader, and send this request to the leader again',
)

export async function setSwitch(
  acl: Acl,
  writer: Writer,
  enabled: boolean,
): Promise<SwitchJson | Refusal> {
  if (enabled === acl.enabled) return switchStatus(acl)
  if (enabled && permanentAdmins(acl).length === 0) return LAST_ADMIN
  await commitWrites(writer, {
    operation: switchWrite(enabled),
    object: switchHistoryObject(!enabled, enabled),
  })
  return switchStatus(acl)
}

export async function createToken(
  acl: Acl,
  writer: Writer,
  { ttl, ...fields }: NewToken,
): Promise<CreatedToken | Refusal> {
  if (acl.tokens.length >= TOKENS_MAX) return TOO_MANY
  // An admin token cannot have scopes.
  const fault = scopesFault(fields)
  if (fault !== null) return refuse(400, 'BAD_BODY', fault)
  const created = generateToken(acl, { ...fields, expiresAt: expiryOf(acl, ttl) })
  return (await commitToken(writer, created.write)) ?? withSecret(acl, created)
}

export async function deleteToken(
  acl: Acl,
  writer: Writer,
  accessor: string,
): Promise<{ deleted: string } | Refusal> {
  if (isLastAdmin(acl, accessor)) return LAST_ADMIN
  const object = tokenHistoryObject(accessor, findToken(acl, accessor), null)
  await commitWrites(writer, { operation: TOKENS.delete(accessor), object })
  return { deleted: accessor }
}

/**
 * Creates the first admin token and switches tokens on. It works only once, unless an operator has
 * requested a reset.
 * @param denied the refusal for a caller who may not have the first token, or null
 */
export async function bootstrap(
  acl: Acl,
  writer: Writer,
  denied: Refusal | null,
): Promise<CreatedToken | Refusal> {
  const isReset = acl.bootstrapped
  if (isReset && !acl.isResetRequested) return BOOTSTRAPPED
  if (denied !== null) return denied

  const fields = { name: 'bootstrap', role: 'admin', rules: [], expiresAt: null } as const
  const created = generateToken(acl, { ...fields, rules: [] })
  // `ifIndex: 0` requires that the switch was never stored. So of two simultaneous requests, the
  // second one fails.
  const operation = switchWrite(true, isReset ? {} : { ifIndex: 0 })
  const switchOn = { operation, object: switchHistoryObject(acl.enabled, true) }
  if (!(await commitWrites(writer, switchOn, created.write))) return BOOTSTRAPPED

  if (isReset) acl.finishReset()
  return withSecret(acl, created)
}

export async function changeToken(
  acl: Acl,
  writer: Writer,
  accessor: string,
  body: TokenChange,
): Promise<TokenJson | Refusal> {
  const old = findToken(acl, accessor)
  if (old === null && accessor !== ANONYMOUS) return NO_TOKEN

  const { ttl } = body
  const current = old ?? NEW_ANONYMOUS
  const fields = { ...current, ...givenFields(body) }
  if (accessor === ANONYMOUS && (fields.role !== 'client' || ttl !== undefined)) {
    const detail =
      'the token anonymous always has the role client and never expires; send no role and no ttl'
    return refuse(400, 'BAD_BODY', detail)
  }
  const fault = scopesFault({ ...fields, accessor })
  if (fault !== null) return refuse(400, 'BAD_BODY', fault)

  const expiresAt = ttl === undefined ? current.expiresAt : expiryOf(acl, ttl)
  const isPermanentAdmin = fields.role === 'admin' && expiresAt === null
  if (!isPermanentAdmin && isLastAdmin(acl, accessor)) return LAST_ADMIN

  const { hash, name, role, rules, allow } = fields
  const token = { hash, name, role, rules, allow, expiresAt }
  const write = tokenWrite(acl, { accessor, token, index: old?.modifyIndex ?? 0 })
  return (await commitToken(writer, write)) ?? tokenJsonOrRefusal(acl, accessor)
}

/**
 * The default of the token `anonymous`, for as long as no such token is stored. That token holds
 * the rights of requests without a token.
 */
const NEW_ANONYMOUS: StoredToken = {
  version: 1,
  hash: '',
  name: '',
  role: 'client',
  rules: [],
  expiresAt: null,
}

/**
 * Returns only the fields that the body has, because an undefined field must not replace a stored
 * one.
 */
function givenFields({ name, role, rules, allow }: TokenChange): Partial<TokenFields> {
  return {
    ...(name !== undefined && { name }),
    ...(role && { role }),
    ...(rules && { rules }),
    ...(allow && { allow }),
  }
}

/** Commits the write of a token. Returns null on success. */
async function commitToken(writer: Writer, write: RecordedWrite): Promise<Refusal | null> {
  if (write.operation.value.length > TOKEN_BYTES_MAX) return TOO_LARGE
  return (await commitWrites(writer, write)) ? null : CONFLICT
}

export function switchStatus({ enabled, bootstrapped, tokens }: Acl): SwitchJson {
  return { enabled, bootstrapped, tokens: tokens.length }
}

export function tokenJsonOrRefusal(acl: Acl, accessor: string): TokenJson | Refusal {
  const token = findToken(acl, accessor)
  return token === null ? NO_TOKEN : tokenJson(acl, token)
}

/** Returns a new token with its secret, which no later response shows again. */
function withSecret(
  acl: Acl,
  { accessor, secret }: Pick<CreatedToken, 'accessor' | 'secret'>,
): CreatedToken | Refusal {
  const token = findToken(acl, accessor)
  return token === null ? NO_TOKEN : { ...tokenJson(acl, token), secret }
}

/**
 * Returns the time at which a token with this `ttl` expires in Unix ms, or null if it never does.
 */
function expiryOf({ nowMs }: Pick<Acl, 'nowMs'>, text: string | undefined): number | null {
  const ms = text === undefined ? null : parseDuration(text)
  return ms === null ? null : Math.round(nowMs + ms)
}

/** Returns a token as the API shows it, without its secret. */
export function tokenJson(acl: Acl, token: Token): TokenJson {
  const { accessor, name, role, rules, allow, expiresAt, createIndex, modifyIndex } = token
  const expires = expiresAt === null ? null : new Date(expiresAt).toISOString()
  const expired = acl.hasExpired(token)
  return {
    accessor,
    name,
    role,
    rules,
    ...(allow && { allow }),
    expires,
    expired,
    createIndex,
    modifyIndex,
  }
}

function findToken(acl: Acl, accessor: string): Token | null {
  return acl.tokens.find(token => token.accessor === accessor) ?? null
}

/** Tells whether this is the only admin token without expiry while tokens are on. */
function isLastAdmin(acl: Acl, accessor: string): boolean {
  const admins = permanentAdmins(acl)
  return acl.enabled && admins.length === 1 && admins[0]?.accessor === accessor
}

function permanentAdmins({ tokens }: Acl): readonly Token[] {
  return tokens.filter(({ role, expiresAt }) => role === 'admin' && expiresAt === null)
}

interface GeneratedToken {
  readonly accessor: string
  readonly secret: string
  readonly write: RecordedWrite
}

/**
 * Generates a token with a new secret. Only the secret's hash is stored, so the response to this
 * request has the only copy of the secret.
 */
function generateToken(acl: Acl, fields: Omit<StoredToken, 'version' | 'hash'>): GeneratedToken {
  const accessor = newAccessor()
  // The secret of a token with scopes begins with a fixed mark, by which it can be recognized.
  const secret = newSecret(fields.allow?.length ? SCOPED_MARK : '')
  const hash = hashSecret(secret)
  assert(hash !== null, 'a generated secret is well-formed')
  const write = tokenWrite(acl, { accessor, token: { hash, ...fields }, index: 0 })
  return { accessor, secret, write }
}

interface TokenWrite {
  readonly accessor: string
  readonly token: Omit<StoredToken, 'version'>
  /** The modify index that the stored token must have. With 0, the token must not exist. */
  readonly index: number
}

/**
 * Returns the write that stores a token. The record of a token that expires gets a TTL: the token
 * is refused at once when it expires, and its record is deleted somewhat later.
 */
function tokenWrite(acl: Acl, { accessor, token, index }: TokenWrite): RecordedWrite {
  const { allow = [], ...fields } = token
  const { expiresAt } = fields
  // A token with scopes has version 2, so that a release which knows no scopes does not accept it.
  const stored: StoredToken =
    allow.length === 0 ? { version: 1, ...fields } : { version: 2, ...fields, allow }
  const ttlMs = expiresAt === null ? 0 : Math.max(1, Math.ceil(expiresAt - acl.nowMs))
  const operation = TOKENS.set(accessor, stored, { ifIndex: index, ttlMs })
  return { operation, object: tokenHistoryObject(accessor, findToken(acl, accessor), token) }
}
