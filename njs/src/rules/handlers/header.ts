import { countHit } from '../hits.ts'
import { type Match, withCaptures } from '../match.ts'
import { matchesOf } from '../patterns.ts'
import { pathOf } from '../request.ts'

/** name, value, name, value, … */
type Headers = readonly string[]

/** Every matching rule adds its headers. If several set the same header, the first rule wins: it is applied last. */
export default function header(r: NginxHTTPRequest, head: string): number {
  const matches = matchesOf<Headers>(r, 'header', head, pathOf(r))
  if (matches === null) return 0
  for (let rule = matches.length - 1; rule >= 0; rule--) {
    const match = matches[rule] as Match<Headers>
    countHit('header', match.id)
    for (let at = 0; !match.isDry && at < match.action.length; at += 2) {
      r.headersOut[match.action[at] as string] = withCaptures(
        match.action[at + 1] as string,
        match.captures,
      )
    }
  }
  return 0
}
