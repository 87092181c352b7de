/**
 * The secrets in rules, which the history must not hold: hashes of passwords, values of headers with names such as
 * `Authorization`, and URLs with credentials.
 *
 * The history has a rule with `(hidden)` in their places, and a digest of them all. To restore that rule, undo takes the
 * secrets from the rule in force if they have that digest. Otherwise it looks among the former secrets, which no route returns:
 *
 *     \0rules-former-secrets/DIGEST    ["$6$…","Bearer …"]    for 7 days after a change has replaced them
 */
import { hash } from 'node:crypto'
import { Records } from '../../platform/records.ts'
import { HIDDEN, SECRET_HEADER } from '../../platform/sites/site.ts'

export const FORMER_SECRETS = new Records<readonly string[]>('rules-former-secrets/')
export const FORMER_SECRETS_DAYS = 7

type Fields = Readonly<Record<string, unknown>>

export interface Split {
  readonly open: Fields
  readonly secrets: readonly string[]
  /** Missing: the rule has none. */
  readonly digest: string | undefined
}

/** @param name `kind/id` */
export function splitSecrets(name: string, rule: Fields): Split {
  const secrets: string[] = []
  const open = withSecrets(rule, '', secret => {
    secrets.push(secret)
    return HIDDEN
  })
  const digest =
    secrets.length === 0 ? undefined : hash('sha256', JSON.stringify([name, secrets]), 'base64url')
  return { open, secrets, digest }
}

export function joinSecrets(open: Fields, secrets: readonly string[]): Fields {
  const rest = secrets.values()
  return withSecrets(open, '', () => rest.next().value ?? HIDDEN)
}

/** @param field the name under which `fields` stands */
function withSecrets(fields: Fields, field: string, replace: (secret: string) => string): Fields {
  const copy = (value: unknown, name: string): unknown => {
    if (typeof value === 'string') return isSecret(field, name, value) ? replace(value) : value
    if (Array.isArray(value))
      return value.map(each => (typeof each === 'object' ? copy(each, name) : each))
    return value && typeof value === 'object' ? withSecrets(value as Fields, name, replace) : value
  }
  return Object.fromEntries(Object.entries(fields).map(([name, each]) => [name, copy(each, name)]))
}

/** Also true for `HIDDEN` in the place of a secret. */
function isSecret(outer: string, name: string, text: string): boolean {
  if (outer === 'users') return true
  if (outer === 'headers' || outer === 'requestHeaders')
    return text !== '' && SECRET_HEADER.test(name)
  if (name === 'url') return text === HIDDEN || /[@?]/.test(text)
  // A canary's NAME=VALUE.
  const isMatch = name === 'header' || name === 'cookie'
  return isMatch && (text === HIDDEN || SECRET_HEADER.test(/^.*?(?==)/.exec(text)?.[0] ?? ''))
}
