/**
 * Validates the scopes of a token, for `acl add --allow` and the token routes. A scope is
 * `KIND:NAME`, and names what the token may change: `pool:shop`, `site:*.shop.example` or
 * `ban:fail2ban.*`. Without this check, a typing mistake would make a token that may do nothing.
 */

import { domainToASCII } from 'node:url'
import type { z } from 'zod'
import { DEPLOY_SCOPE, HOST_SCOPES, splitScope } from './scopes.ts'

/** A kind of rule, as far as scopes are concerned. */
export interface ScopeKind {
  readonly name: string
  readonly id: z.ZodType<string>
}

/** The kinds of scopes that can be parsed without any kind of rule. */
export const PLAIN_SCOPES: readonly string[] = [...HOST_SCOPES, 'ban', 'machine', DEPLOY_SCOPE]

/** A `MACHINE_NAME`, or the beginning of some. */
const MACHINE_NAMES = /^(?:\*|[a-z0-9-]{1,32}\*?)$/
const HOST = /^(?:\*|(?:\*\.)?[\w-]+(?:\.[\w-]+)*)$/

/**
 * Returns the scopes without duplicates, with their names normalized like the ids of rules.
 * @throws Error that names the invalid scope
 */
export function parseScopes(kinds: readonly ScopeKind[], texts: readonly string[]): string[] {
  return [...new Set(texts.map(text => parseScope(kinds, text)))]
}

function parseScope(kinds: readonly ScopeKind[], text: string): string {
  const fault = (why: string): Error =>
    new Error(`${JSON.stringify(text)} is not a valid scope: ${why}`)

  const [kind, name] = splitScope(text)
  if (name === '') throw fault('write KIND:NAME, such as pool:shop, or pool:* for all pools')

  const known = [...PLAIN_SCOPES, ...kinds.map(ruleKind => ruleKind.name)]
  if (!known.includes(kind)) throw fault(`the kinds are ${known.sort().join(', ')}`)

  // Scopes such as `site` and `cert` name a host, which is normalized to ASCII.
  if (HOST_SCOPES.includes(kind)) {
    const host = /[\s/\\?#%]/.test(name) ? '' : domainToASCII(name).replace(/\.$/, '')
    if (HOST.test(host)) return `${kind}:${host}`
    throw fault('write one host name, such as shop.example, or *.shop.example for those below it')
  }

  if (kind === DEPLOY_SCOPE && !MACHINE_NAMES.test(name))
    throw fault('the name of a state machine has 1 to 32 lower-case letters, digits and hyphens')

  // The other scopes name the id of a rule, or a prefix of ids that ends in `*`.
  if (/[\s,]\w+:/.test(name)) throw fault('give each scope separately')
  const id = kinds.find(ruleKind => ruleKind.name === kind)?.id.safeParse(name)
  if (id?.success) return `${kind}:${id.data}`
  if (/\*./.test(name)) throw fault('* may only end a name')
  if (id === undefined || name.endsWith('*')) return text
  throw fault(id.error.issues[0]?.message ?? 'invalid id')
}
