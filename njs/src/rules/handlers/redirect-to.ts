import { countHit } from '../hits.ts'
import { type Match, queryOf, withCaptures } from '../match.ts'
import { isAcmeChallenge } from '../request.ts'

export type Target = readonly [status: number, origin: string, rest: string, dropQuery: 0 | 1]

/** Applies the first redirect that is no dry run. Returns its status, or 0. */
export default function redirectTo(r: NginxHTTPRequest, matches: readonly Match<Target>[]): number {
  if (isAcmeChallenge(r)) return 0
  for (let at = 0; at < matches.length; at++) {
    const match = matches[at] as Match<Target>
    const origin = match.action[1]
    const rest = restOf(r, match)
    // With `/*` to `/closed`, the request for `/closed` has arrived.
    const isThere =
      rest.split('#')[0] === r.variables.request_uri &&
      (origin === '' || origin === `${r.variables.scheme}://${r.variables.http_host}`)
    if (!isThere) countHit('redirect', match.id)
    if (match.isDry) continue
    if (isThere) return 0
    r.variables.raft_location = origin + rest
    return match.action[0]
  }
  return 0
}

/** Path, query and fragment. They begin with exactly one slash, so no capture becomes part of a host name. */
function restOf(r: NginxHTTPRequest, match: Match<Target>): string {
  const parts = /^([^?#]*)([^#]*)(.*)$/.exec(match.action[2]) as unknown as [
    string,
    string,
    string,
    string,
  ]
  // A part of a path must not add parameters to a query.
  const asValue = (text: string) => text.replace(/[&=+;]/g, mark => encodeURIComponent(mark))
  const values = parts[2] === '' || match.hasQuery ? match.captures : match.captures.map(asValue)
  let rest =
    withCaptures(parts[1], match.captures).replace(/^\/*/, '/') + withCaptures(parts[2], values)
  const query = match.hasQuery || match.action[3] === 1 ? '' : queryOf(r)
  if (query !== '') rest += (parts[2] === '' ? '?' : '&') + query
  return rest + withCaptures(parts[3], match.captures)
}
