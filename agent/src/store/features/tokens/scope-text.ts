/**
 * Validates the scopes of a token, for `acl add --allow` and the token routes. A scope is
 * `KIND:NAME`, and names what the token may change: `pool:shop`, `site:*.shop.example` or
 * `ban:fail2ban.*`. Without this check, a typing mistake would make a token that may do nothing.
 */
import { domainToASCII } from 'node:url'
import type { RuleKind } from '../../../fleet/model/rules/kind.ts'
import { HOST_SCOPES, splitScope } from '../../../shared/model/scopes.ts'
import { ANONYMOUS } from './token.ts'

const HOST = /^(?:\*|(?:\*\.)?[\w-]+(?:\.[\w-]+)*)$/

/**
 * Returns the scopes without duplicates, with their names normalized like the ids of rules.
 * @throws Error that names the invalid scope
 */
export function parseScopes(kinds: readonly RuleKind[], texts: readonly string[]): string[] {
  return [...new Set(texts.map(text => parseScope(kinds, text)))]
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

function parseScope(kinds: readonly RuleKind[], text: string): string {
  const fault = (why: string): Error =>
    new Error(`${JSON.stringify(text)} is not a valid scope: ${why}`)

  const [kind, name] = splitScope(text)
  if (name === '') throw fault('write KIND:NAME, such as pool:shop, or pool:* for all pools')

  const known = [...HOST_SCOPES, 'ban', ...kinds.map(ruleKind => ruleKind.name)]
  if (!known.includes(kind)) throw fault(`the kinds are ${known.sort().join(', ')}`)

  // Scopes such as `site` and `cert` name a host, which is normalized to ASCII.
  if (HOST_SCOPES.includes(kind)) {
    const host = /[\s/\\?#%]/.test(name) ? '' : domainToASCII(name).replace(/\.$/, '')
    if (HOST.test(host)) return `${kind}:${host}`
    throw fault('write one host name, such as shop.example, or *.shop.example for those below it')
  }

  // The other scopes name the id of a rule, or a prefix of ids that ends in `*`.
  if (/[\s,]\w+:/.test(name)) throw fault('give each scope separately')
  const id = kinds.find(ruleKind => ruleKind.name === kind)?.id.safeParse(name)
  if (id?.success) return `${kind}:${id.data}`
  if (/\*./.test(name)) throw fault('* may only end a name')
  if (id === undefined || name.endsWith('*')) return text
  throw fault(id.error.issues[0]?.message ?? 'invalid id')
}
