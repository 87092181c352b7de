/** Different options can set the same thing. Then a path's own option replaces what the path would inherit through the other one. */
import type { SiteLocation } from './parts.ts'

const RESPONSE_HEADERS = ['headers', 'headersFrom'] as const
const REQUEST_HEADERS = ['requestHeaders', 'requestHeadersFrom'] as const
const CORS_HEADER =
  /^access-control-(?:allow-(?:origin|credentials|methods|headers)|expose-headers|max-age)$/

type HeaderFields = typeof RESPONSE_HEADERS | typeof REQUEST_HEADERS

/** @param outer what is inherited @param own a path inside it @returns `outer` without what `own` sets by another option */
export function withoutOverridden(outer: SiteLocation, own: SiteLocation): SiteLocation {
  const response = namesIn(own, RESPONSE_HEADERS)
  const request = new Set([
    ...namesIn(own, REQUEST_HEADERS),
    ...(own.access?.service?.headers ?? []).map(name => name.toLowerCase()),
    ...(own.forwardedFor === undefined ? [] : ['x-forwarded-for']),
  ])
  const hasCors = Boolean(own.cors?.origins.length)
  const isSetInResponse = (name: string): boolean =>
    response.has(name) || (hasCors && CORS_HEADER.test(name))
  return {
    ...outer,
    ...((response.size > 0 || hasCors) && without(outer, RESPONSE_HEADERS, isSetInResponse)),
    ...(request.size > 0 && without(outer, REQUEST_HEADERS, name => request.has(name))),
    ...(response.has('cache-control') && { cacheControl: undefined }),
    // nginx can cache only what it buffers.
    ...(own.bufferResponses === false && { cache: undefined }),
  }
}

/** In lower case. */
function namesIn(location: SiteLocation, fields: HeaderFields): Set<string> {
  const names = fields.flatMap(field => Object.keys(location[field] ?? {}))
  return new Set(names.map(name => name.toLowerCase()))
}

function without(
  location: SiteLocation,
  fields: HeaderFields,
  isOverridden: (name: string) => boolean,
): SiteLocation {
  const rest = (headers: object = {}): object =>
    Object.fromEntries(
      Object.entries(headers).filter(([name]) => !isOverridden(name.toLowerCase())),
    )
  return Object.fromEntries(fields.map(field => [field, rest(location[field])]))
}
