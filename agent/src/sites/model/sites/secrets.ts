/**
 * Defines the secrets of sites, pools and rules. Only those who may change a rule see them, and in
 * the history only admins:
 *
 * - each value of a request header, a FastCGI or uwsgi parameter, and a password or its hash;
 * - each value with which a condition compares a header, a cookie, a query or a variable;
 * - the query and the credentials of a URL, in whichever field.
 */

/** Stands for a secret that the reader may not see. */
export const HIDDEN = '(hidden)'

/** All values of these maps are secret. An empty value stays, since it only removes a header. */
const SECRET_MAPS = ['requestHeaders', 'params', 'users', 'passwords']
/** These fields of canaries and limits have the form `NAME=VALUE`. */
const CONDITIONS = ['header', 'cookie', 'match']
/** A question mark in these fields begins no query. */
const FREE_TEXTS = ['pattern', 'reason', 'body', 'page']

type Replace = (secret: string) => string

/** Returns a copy of a site, a pool, a rule or a part of one, with `HIDDEN` for each secret. */
export function maskSecrets<Fields extends object>(fields: Fields): Fields {
  return mapValue(fields, '', () => HIDDEN) as Fields
}

/** Lists the secrets in the order in which they occur. */
export function secretsIn(fields: object | null): string[] {
  const secrets: string[] = []
  mapValue(fields, '', secret => {
    secrets.push(secret)
    return secret
  })
  return secrets
}

/** Hides the query and the credentials of a URL or path. */
export function maskUrl(url: string): string {
  return mapUrl(url, () => HIDDEN)
}

function mapValue(value: unknown, field: string, replace: Replace): unknown {
  if (typeof value === 'string') return mapText(value, field, replace)
  if (Array.isArray(value)) return value.map(element => mapValue(element, field, replace))
  if (value === null || typeof value !== 'object') return value
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) =>
      SECRET_MAPS.includes(field)
        ? [name, inner && replace(String(inner))]
        : [name, mapValue(inner, name, replace)],
    ),
  )
}

function mapText(text: string, field: string, replace: Replace): string {
  if (FREE_TEXTS.includes(field)) return text
  if (!CONDITIONS.includes(field) || text.startsWith('path:')) return mapUrl(text, replace)
  return text.replace(/(?<==).+/s, replace)
}

function mapUrl(text: string, replace: Replace): string {
  return text.replace(/(?<=\/\/)[^/?#\s]+(?=@)/, replace).replace(/(?<=.\?).+/s, replace)
}
