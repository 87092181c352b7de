import type { PatternFlags, RedirectAction } from '../../../../agent/src/types/njs-types.ts'
import { countHit } from '../memory.ts'
import type { Match } from '../request.ts'
import capturesOf from './captures.ts'
import isChallenge from './is-challenge.ts'
import sentText from './sent-text.inner.ts'
import withCaptures from './with-captures.inner.ts'

const QUERY: PatternFlags['query'] = 8
const COUNT_ONLY: PatternFlags['countOnly'] = 32

/** Applies the first redirect that is not count-only. Returns its status, or 0. */
export default function redirectTo(
  r: NginxHTTPRequest,
  matches: readonly Match<RedirectAction>[],
): number {
  if (r.uri[1] === '.' && isChallenge(r)) return 0
  for (let at = 0; at < matches.length; at++) {
    const match = matches[at] as Match<RedirectAction>
    const id = match[1]
    const action = match[4]
    const isCountOnly = (match[3] & COUNT_ONLY) > 0
    const origin = action[1]
    const rest = restOf(r, match)
    // With `/*` to `/closed`, the request for `/closed` has arrived.
    const isThere =
      isSame(rest.split('#')[0] as string, r.variables.request_uri as string) &&
      (origin === '' || origin === originOf(r))
    if (!isThere) countHit('redirect', id)
    if (isCountOnly) continue
    if (isThere) return 0
    r.variables.raft_location = (origin || (r.variables.raft_origin ?? '')) + rest
    return action[0]
  }
  return 0
}

/** Captures keep repeated slashes, and patterns do not see them: `/$1/` would add one for ever. */
function isSame(target: string, asked: string): boolean {
  if (target.length <= asked.length || target.indexOf('//') < 0) return target === asked
  return target.replace(/\/+/g, '/') === asked.replace(/\/+/g, '/')
}

/** As the visitor has written it. */
function originOf(r: NginxHTTPRequest): string {
  const variables = r.variables
  return `${variables.raft_scheme}://${variables.raft_authority}`
}

/** A part of a path must not add parameters to a query. */
function asValue(text: string): string {
  const escaped = (rest: string, mark: string) => rest.split(mark).join(encodeURIComponent(mark))
  return /[&=+;]/.test(text) ? ['&', '=', '+', ';'].reduce(escaped, text) : text
}

/** Path, query and fragment. They begin with exactly one slash, so no capture becomes part of a host name. */
function restOf(r: NginxHTTPRequest, match: Match<RedirectAction>): string {
  const action = match[4]
  const captures = action[2].indexOf('$') < 0 ? [] : capturesOf(r, match)
  const hasQuery = (match[3] & QUERY) > 0
  const parts = /^([^?#]*)([^#]*)(.*)$/.exec(action[2]) as unknown as [
    string,
    string,
    string,
    string,
  ]
  const values = parts[2] === '' || hasQuery ? captures : captures.map(asValue)
  let rest = withCaptures(parts[1], captures).replace(/^\/*/, '/') + withCaptures(parts[2], values)
  const query = hasQuery || action[3] === 1 ? '' : sentText(r, 'args')
  if (query !== '') rest += (parts[2] === '' ? '?' : '&') + query
  return rest + withCaptures(parts[3], captures)
}
