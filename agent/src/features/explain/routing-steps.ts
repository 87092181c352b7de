/**
 * Explains the rewrites, methods, fixed responses and error pages of a site. It mirrors
 * features/sites/render/.
 */
import type { Outcome } from '../../model/explain.ts'
import { pathLimitOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { methodsOf, pathKey } from '../../model/sites/parts.ts'
import { closedPaths, isIn, UNSAFE_PATH } from '../../model/sites/rewrites.ts'
import { refused, served, type Trail } from './world.ts'

const INTERNAL = refused(
  'no-path',
  404,
  'this path is internal: visitors cannot request it directly. It is served only as the target of X-Accel-Redirect, an error page or a rewrite',
)

export function lengthRefusal(
  locations: readonly ResolvedLocation[],
  path: Buffer,
): Outcome | null {
  const limit = pathLimitOf(locations)
  if (limit === null || path.length <= limit) return null
  return refused(
    'bad-request',
    414,
    `the path is too long: the site's patterns allow paths of up to ${limit} bytes`,
  )
}

export function internalRefusal({ internal }: ResolvedLocation): Outcome | null {
  return internal ? INTERNAL : null
}

export function userAgentRefusal(
  { denyUserAgents = [] }: ResolvedLocation,
  userAgent = '',
): Outcome | null {
  const text = denyUserAgents.find(each => userAgent.toLowerCase().includes(each.toLowerCase()))
  return text === undefined ? null : refused('access-list', 403, `User-Agent contains "${text}"`)
}

export function methodRefusal(location: ResolvedLocation, method: string): Outcome | null {
  const methods = methodsOf(location)
  if (methods === undefined || methods.includes(method)) return null
  return refused('bad-request', 405, `only ${methods.join(', ')} are allowed here`)
}

/** @param path the result of the rewrite */
export function rewriteRefusal(
  locations: readonly ResolvedLocation[],
  rewrite: string,
  path: Buffer,
): Outcome | null {
  if (new RegExp(UNSAFE_PATH).test(path.toString('latin1')))
    return refused(
      'bad-request',
      400,
      'the rewritten path has //, a dot segment or a control character',
    )
  const isClosed = (): boolean => closedPaths(rewrite, locations).some(each => isIn(each, path))
  return lengthRefusal(locations, path) ?? (isClosed() ? INTERNAL : null)
}

/**
 * A successful fixed response has the kind `directory`, because agents of 1.2.0 know no other kind
 * for what nginx serves itself.
 */
export function fixedOutcome(location: ResolvedLocation, status: number): Outcome {
  const text = `the site has a fixed response for ${pathKey(location)}`
  if (status >= 400) return refused('no-path', status, text)
  return { ...served('directory', `${text}, with the status ${status}`), status }
}

export function noteErrorPage(location: ResolvedLocation, outcome: Outcome, trail: Trail): void {
  const { errorPages = {}, respond } = location
  const page = errorPages[String(outcome.status)]
  const hasOwnBody = respond?.body !== undefined && respond.status === outcome.status
  if (page !== undefined && !hasOwnBody) trail.note('path', `the error page is ${page}`)
}
