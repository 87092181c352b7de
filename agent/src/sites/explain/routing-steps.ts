/**
 * The part of `raft-nginx explain` that predicts whether a site refuses a request. The causes are a
 * path that is too long or internal, a denied User-Agent or method, and an unsafe rewrite. The file
 * also covers fixed responses and error pages. site-steps.ts calls these checks. Their results must
 * match the nginx configuration that sites/site/render writes.
 *
 * Each `…Refusal` function returns the refusal, or null if the request goes on. `refused` builds
 * that `Outcome` from a reason code, an HTTP status and a text. A `ResolvedLocation` is one path of
 * a site, with the settings that it inherits. The `Trail` collects the steps that the command
 * prints.
 */
import type { Outcome } from '../model/explain.ts'
import { pathLimitOf, type ResolvedLocation } from '../model/sites/locations.ts'
import { methodsOf, pathKey } from '../model/sites/parts.ts'
import { closedPaths, isIn, UNSAFE_PATH } from '../model/sites/rewrites.ts'
import { refused, served, type Trail } from './world.ts'

export const INTERNAL_PATH_REFUSAL = refused(
  'no-path',
  404,
  'this path is internal: visitors cannot request it directly. It is served only as the target of X-Accel-Redirect, an error page or a rewrite',
)

/** Refuses a path that is too long. Only a site with path patterns has such a limit. */
export function lengthRefusal(
  locations: readonly ResolvedLocation[],
  path: Buffer,
): Outcome | null {
  const limit = pathLimitOf(locations)
  if (limit === null || path.length <= limit) return null
  const text = `the path is too long: the site's patterns allow paths of up to ${limit} bytes`
  return refused('bad-request', 414, text)
}

export function userAgentRefusal(
  { denyUserAgents = [] }: ResolvedLocation,
  userAgent = '',
): Outcome | null {
  const text = denyUserAgents.find(fragment =>
    userAgent.toLowerCase().includes(fragment.toLowerCase()),
  )
  return text === undefined ? null : refused('access-list', 403, `User-Agent contains "${text}"`)
}

export function methodRefusal(location: ResolvedLocation, method: string): Outcome | null {
  const methods = methodsOf(location)
  if (methods === undefined || methods.includes(method)) return null
  return refused('bad-request', 405, `only ${methods.join(', ')} are allowed here`)
}

/**
 * Checks the result of a rewrite. The new path must be normalized. A rewrite may also copy a part
 * of the visitor's path through a capture such as `$1`, and the visitor must not reach an internal
 * path in that way.
 * @param rewrite the target of the rewrite as it is configured
 * @param path the new path
 */
export function rewriteRefusal(
  locations: readonly ResolvedLocation[],
  rewrite: string,
  path: Buffer,
): Outcome | null {
  const isUnsafe = new RegExp(UNSAFE_PATH).test(path.toString('latin1'))
  const text = 'the rewritten path has //, a dot segment or a control character'
  if (isUnsafe) return refused('bad-request', 400, text)

  // `closedPaths` lists the internal paths that this rewrite must not reach through a capture.
  const isClosed = (): boolean => closedPaths(rewrite, locations).some(closed => isIn(closed, path))
  return lengthRefusal(locations, path) ?? (isClosed() ? INTERNAL_PATH_REFUSAL : null)
}

/**
 * Returns the outcome of a fixed response. A status below 400 gives the kind `directory`, although
 * no directory is involved. The API has no other kind for a response that nginx
 * serves without a backend.
 */
export function fixedOutcome(location: ResolvedLocation, status: number): Outcome {
  // `pathKey` names the location as the command line does, such as `/api`.
  const text = `the site has a fixed response for ${pathKey(location)}`
  if (status >= 400) return refused('no-path', status, text)
  return { ...served('directory', `${text}, with the status ${status}`), status }
}

/**
 * Adds the error page for the outcome's status to the printed steps, unless a fixed response has
 * its own body.
 */
export function noteErrorPage(location: ResolvedLocation, outcome: Outcome, trail: Trail): void {
  const { errorPages = {}, respond } = location
  const page = errorPages[String(outcome.status)]
  const hasOwnBody = respond?.body !== undefined && respond.status === outcome.status
  if (page !== undefined && !hasOwnBody) trail.note('path', `the error page is ${page}`)
}
