/** A token's rules for keys. */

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

export function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false
  for (let offset = 0; offset < prefix.length; offset++)
    if (key[offset] !== prefix[offset]) return false
  return true
}
