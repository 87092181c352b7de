/**
 * Takes the most sensitive secrets out of a rule before the history stores it. Which ones these are
 * is a stored format: undo finds their places and computes their digest by the same rules for
 * entries of every release. `maskSecrets` (model/sites/secrets.ts) hides the remaining secrets
 * from readers who are no admins.
 *
 * The history stores the rule with `(hidden)` in place of each, and one digest of these
 * secrets. To restore the rule, undo needs the secrets with that digest. It takes them from the
 * stored rule if they are unchanged. Otherwise it reads them from these records, which no route
 * returns:
 *
 *     \0rules-former-secrets/DIGEST    ["$6$…","Bearer …"]    for 7 days after a change has replaced them
 */
import { hash } from 'node:crypto'
import { Records } from '../../../platform/records.ts'
import { HIDDEN } from '../../model/sites/secrets.ts'

export const FORMER_SECRETS = new Records<readonly string[]>('rules-former-secrets/')
export const FORMER_SECRETS_DAYS = 7

const SECRET_HEADER = /auth|token|key|secret|pass|cookie|signature|credential(?!s)/i
/** These fields of canaries and limits have the form `NAME=VALUE`. */
const CONDITIONS = ['header', 'cookie', 'match']

type Fields = Readonly<Record<string, unknown>>

export interface FieldsAndSecrets {
  /** The rule with `(hidden)` in place of each secret. */
  readonly open: Fields
  /** The secrets, in the order in which they occur in the rule. */
  readonly secrets: readonly string[]
  /** The digest of the secrets, or undefined if the rule has none. */
  readonly digest: string | undefined
}

/** Replaces the secrets of the rule `kind/id` with `HIDDEN`, and returns them separately. */
export function splitSecrets(name: string, rule: Fields): FieldsAndSecrets {
  const secrets: string[] = []
  const open = mapSecrets(rule, '', secret => {
    secrets.push(secret)
    return HIDDEN
  })
  const digest =
    secrets.length === 0 ? undefined : hash('sha256', JSON.stringify([name, secrets]), 'base64url')
  return { open, secrets, digest }
}

/** Reverses `splitSecrets`: puts the secrets back into the rule, in order. */
export function joinSecrets(open: Fields, secrets: readonly string[]): Fields {
  const remaining = secrets.values()
  return mapSecrets(open, '', () => remaining.next().value ?? HIDDEN)
}

/**
 * Copies `fields`, passing each secret through `replace`.
 * @param parentKey the key of `fields` in its parent object
 */
function mapSecrets(
  fields: Fields,
  parentKey: string,
  replace: (secret: string) => string,
): Fields {
  const copy = (value: unknown, name: string): unknown => {
    if (typeof value === 'string') {
      const prefix = publicPrefix(parentKey, name, value)
      return prefix === null ? value : prefix + replace(value.slice(prefix.length))
    }
    if (Array.isArray(value)) return value.map(element => copy(element, name))
    return value && typeof value === 'object' ? mapSecrets(value as Fields, name, replace) : value
  }
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [name, copy(value, name)]),
  )
}

/**
 * Finds the secret in a field's text. Returns the text before the secret, which is empty if the
 * whole text is secret. Returns null if the text has no secret. `HIDDEN` counts as a secret, so
 * that `joinSecrets` finds the same places.
 */
function publicPrefix(parentKey: string, name: string, text: string): string | null {
  // `users` maps user names to their password hashes.
  if (parentKey === 'users') return ''
  // `SECRET_HEADER` matches the names, such as `Authorization`, whose values are secret.
  if (parentKey === 'headers' || parentKey === 'requestHeaders' || parentKey === 'params')
    return text !== '' && SECRET_HEADER.test(name) ? '' : null
  if (name === 'url') return text === HIDDEN || /[@?]/.test(text) ? '' : null

  // In the path of a health check, the query is the secret.
  if (parentKey === 'check' ? name === 'path' : name === 'check')
    return /^.*?\?/.exec(text)?.[0] ?? null
  return CONDITIONS.includes(name) ? conditionPrefix(text) : null
}

/**
 * For a condition such as `header:Authorization=VALUE`, returns the text before the secret value.
 */
function conditionPrefix(text: string): string | null {
  const [prefix, compared = ''] = /^(?:(?:header|cookie|query|var):)?([^:=]*)=/.exec(text) ?? []
  return prefix !== undefined && SECRET_HEADER.test(compared) ? prefix : null
}
