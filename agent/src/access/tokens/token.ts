/**
 * Defines what an access token is: its role, its rules for keys, its stored format, and how its
 * secret is generated and hashed. The agent and the `acl` commands both use these definitions.
 *
 * A rule, in this file, gives access to the keys with a prefix. A scope (`allow`) names something
 * else that the token may change, such as `pool:shop`. The accessor is a token's public id.
 */

import { hash, randomBytes, randomUUID } from 'node:crypto'
import { z } from 'zod'

/** Rights on keys, weakest first. `write` includes `read`. */
export const ACCESS = ['deny', 'read', 'write'] as const
export type Access = (typeof ACCESS)[number]

export interface PrefixRule {
  /** The prefix of the keys, as UTF-8 text. The empty prefix matches all keys. */
  readonly prefix: string
  readonly access: Access
}

interface CompiledRule {
  readonly prefix: Buffer
  readonly access: Access
}

/**
 * The rules of one token. The rule with the longest matching prefix decides. If two rules have the same prefix, the one
 * that grants less decides. Keys without a matching rule are denied.
 *
 * Example: `app/=write app/secret/=deny` allows writing `app/a`, but not reading `app/secret/b` or `other`.
 */
export class PrefixRules {
  /** The rules, longest prefix first. Each prefix occurs once. */
  readonly #rules: readonly CompiledRule[]

  constructor(rules: readonly PrefixRule[]) {
    const byPrefix = new Map<string, Access>()
    for (const { prefix, access } of rules) {
      const other = byPrefix.get(prefix)
      byPrefix.set(prefix, other === undefined ? access : weaker(other, access))
    }
    const compiled = [...byPrefix].map(([prefix, access]) => ({
      prefix: Buffer.from(prefix),
      access,
    }))
    this.#rules = compiled.sort((a, b) => b.prefix.length - a.prefix.length)
  }

  /** The rules, longest prefix first. Each prefix occurs once. */
  get list(): readonly PrefixRule[] {
    return this.#rules.map(({ prefix, access }) => ({ prefix: prefix.toString(), access }))
  }

  mayRead(key: Uint8Array): boolean {
    return this.#accessTo(key) !== 'deny'
  }

  mayWrite(key: Uint8Array): boolean {
    return this.#accessTo(key) === 'write'
  }

  /** Whether every possible key with this prefix may be read. */
  mayReadAll(prefix: Uint8Array): boolean {
    return this.mayRead(prefix) && this.#accessBelow(prefix).every(access => access !== 'deny')
  }

  /**
   * Whether every possible key with this prefix may be written. Deleting by prefix needs this
   * right.
   */
  mayWriteAll(prefix: Uint8Array): boolean {
    return this.mayWrite(prefix) && this.#accessBelow(prefix).every(access => access === 'write')
  }

  /** Whether some possible key with this prefix may be read. */
  mayReadAny(prefix: Uint8Array): boolean {
    return this.mayRead(prefix) || this.#accessBelow(prefix).some(access => access !== 'deny')
  }

  /** Whether any key at all may be written. */
  get mayWriteAny(): boolean {
    return this.#rules.some(({ access }) => access === 'write')
  }

  #accessTo(key: Uint8Array): Access {
    for (const { prefix, access } of this.#rules) if (startsWith(key, prefix)) return access
    return 'deny'
  }

  /** Returns the access of each rule whose prefix is longer than `prefix` and begins with it. */
  #accessBelow(prefix: Uint8Array): readonly Access[] {
    return this.#rules
      .filter(rule => rule.prefix.length > prefix.length && startsWith(rule.prefix, prefix))
      .map(({ access }) => access)
  }
}

function weaker(a: Access, b: Access): Access {
  return ACCESS.indexOf(a) < ACCESS.indexOf(b) ? a : b
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false
  for (let offset = 0; offset < prefix.length; offset++)
    if (key[offset] !== prefix[offset]) return false
  return true
}

/**
 * A `client` may do only what its rules and scopes allow. A `monitor` may also read metrics and
 * members. An `admin` may do everything.
 */
export const ROLES = ['client', 'monitor', 'admin'] as const
export type Role = (typeof ROLES)[number]

/**
 * The accessor of the token whose rules apply to requests without a token. It has no secret, and
 * always the role `client`.
 */
export const ANONYMOUS = 'anonymous'

const RULES_MAX = 64
const SCOPES_MAX = 64
const SCOPE_CHARS_MAX = 300

const rule = z.strictObject({
  prefix: z
    .string()
    .max(512)
    .regex(/^[^\0]*$/, 'a prefix must not contain NUL'),
  access: z.enum(ACCESS),
})

/** The fields of a token that an operator sets. */
export const tokenFields = z.strictObject({
  name: z.string().max(255).default(''),
  role: z.enum(ROLES).default('client'),
  rules: z.array(rule).max(RULES_MAX).default([]),
  allow: z
    .array(
      z
        .string()
        .max(SCOPE_CHARS_MAX)
        .regex(/^\P{Cc}*$/u, 'a scope must not contain control characters'),
    )
    .max(SCOPES_MAX)
    .optional()
    .describe('Scopes: the rules and certificates that the token may change, each as KIND:NAME.'),
})
export type TokenFields = z.infer<typeof tokenFields>

/** The format in which tokens are stored. */
export const storedToken = tokenFields.extend({
  /** A token with scopes has version 2, and one without them version 1. */
  version: z.literal([1, 2]),
  /** The SHA-256 of the secret in hexadecimal. It is empty for `anonymous`, which has no secret. */
  hash: z.string(),
  /** The expiry time in Unix ms, or null for never. */
  expiresAt: z.number().nullable(),
})
export type StoredToken = z.infer<typeof storedToken>

/** The format of the record that turns tokens on and off. */
export const storedSwitch = z.strictObject({ version: z.literal(1), enabled: z.boolean() })

/**
 * Secrets are at least 232 random bits, which nobody can guess. So a plain SHA-256 is enough to
 * store a secret; the slow hashes that protect passwords are not needed.
 */
const SECRET_BYTES = 32
const SECRET_PATTERN = /^[A-Za-z0-9_-]{43}$/

/**
 * Generates a secret.
 * @param mark replaces the first characters, so that a token with scopes can be recognized
 */
export function newSecret(mark = ''): string {
  return mark + randomBytes(SECRET_BYTES).toString('base64url').slice(mark.length)
}

/** Generates an accessor: the public id that names a token in lists and commands. */
export function newAccessor(): string {
  return randomUUID()
}

/**
 * Returns the hash by which a secret is stored and found, or null if the text cannot be a secret.
 */
export function hashSecret(secret: string): string | null {
  return SECRET_PATTERN.test(secret) ? hash('sha256', secret, 'hex') : null
}

/** Returns why this token cannot have its scopes, or null if it can. */
export function scopesFault(token: {
  readonly accessor?: string
  readonly role: string
  readonly allow?: readonly string[] | undefined
}): string | null {
  if (!token.allow?.length) return null
  // The accessor is a token's public id. The token `anonymous` stands for requests without a token.
  if (token.accessor === ANONYMOUS) return 'the token anonymous cannot have scopes'
  return token.role === 'admin'
    ? 'an admin may do everything, so scopes would not limit it; give the role client or monitor, or no scopes'
    : null
}
