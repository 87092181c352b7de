/** Checks the scopes that an operator types, so that a mistake does not make a token that is refused everything. */
import { domainToASCII } from 'node:url'
import type { RuleKind } from '../../model/rules/kind.ts'
import { HOST_SCOPES, splitScope } from '../../model/scopes.ts'
import { ANONYMOUS } from './token.ts'

const HOST = /^(?:\*|(?:\*\.)?[\w-]+(?:\.[\w-]+)*)$/

/**
 * Returns the scopes without duplicates, normalized like the ids that they cover.
 * @throws Error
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
  const known = [...HOST_SCOPES, 'ban', ...kinds.map(each => each.name)]
  if (!known.includes(kind)) throw fault(`the kinds are ${known.sort().join(', ')}`)
  if (HOST_SCOPES.includes(kind)) {
    const host = /[\s/\\?#%]/.test(name) ? '' : domainToASCII(name).replace(/\.$/, '')
    if (HOST.test(host)) return `${kind}:${host}`
    throw fault('write one host name, such as shop.example, or *.shop.example for those below it')
  }
  if (/[\s,]\w+:/.test(name)) throw fault('give each scope separately')
  const id = kinds.find(each => each.name === kind)?.id.safeParse(name)
  if (id?.success) return `${kind}:${id.data}`
  if (/\*./.test(name)) throw fault('* may only end a name')
  if (id === undefined || name.endsWith('*')) return text
  throw fault(id.error.issues[0]?.message ?? 'invalid id')
}
