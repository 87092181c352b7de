/** Different options can set the same thing. Then a path's own option replaces what the path would inherit through the other one. */
import { defaultsOf } from './options/defaults.ts'
import type { SiteLocation } from './parts.ts'
import type { Site } from './site.ts'

const RESPONSE_HEADERS = ['headers', 'headersFrom'] as const
const REQUEST_HEADERS = ['requestHeaders', 'requestHeadersFrom'] as const

type HeaderFields = typeof RESPONSE_HEADERS | typeof REQUEST_HEADERS

/**
 * With the defaults of 1.3 the inherited option wins, except for `Cache-Control` and the CORS headers: there it
 * could show a private response to others.
 *
 * @param outer what is inherited
 * @param own a path inside it
 * @returns `outer` without what `own` sets by another option
 */
export function withoutOverridden(
  outer: SiteLocation,
  own: SiteLocation,
  site: Site,
): SiteLocation {
  const response = namesIn(own, RESPONSE_HEADERS)
  const rest = response.has('cache-control') ? { ...outer, cacheControl: undefined } : outer
  if (defaultsOf(site) === '1.3') return rest
  const request = new Set([
    ...namesIn(own, REQUEST_HEADERS),
    ...(own.access?.service?.headers ?? []).map(name => name.toLowerCase()),
    ...(own.forwardedFor === undefined ? [] : ['x-forwarded-for']),
  ])
  return {
    ...rest,
    ...(response.size > 0 && without(outer, RESPONSE_HEADERS, response)),
    ...(request.size > 0 && without(outer, REQUEST_HEADERS, request)),
    // nginx can cache only what it buffers.
    ...(own.bufferResponses === false && { cache: undefined }),
  }
}

/** `cors` wins over a header that is set beside it or around it, and loses only to one of a path inside. */
export function corsOverrides(inherited: readonly string[], own: SiteLocation): readonly string[] {
  if (own.cors !== undefined) return []
  const names = [...namesIn(own, RESPONSE_HEADERS)]
  return [...inherited, ...names.filter(name => name.startsWith('access-control-'))]
}

/** In lower case. */
function namesIn(location: SiteLocation, fields: HeaderFields): Set<string> {
  const names = fields.flatMap(field => Object.keys(location[field] ?? {}))
  return new Set(names.map(name => name.toLowerCase()))
}

function without(
  location: SiteLocation,
  fields: HeaderFields,
  names: ReadonlySet<string>,
): SiteLocation {
  const rest = (headers: object = {}): object =>
    Object.fromEntries(Object.entries(headers).filter(([name]) => !names.has(name.toLowerCase())))
  return Object.fromEntries(fields.map(field => [field, rest(location[field])]))
}
