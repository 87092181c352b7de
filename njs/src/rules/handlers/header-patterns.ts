import type { HeaderAction } from '../../../../agent/src/platform/njs-types.ts'
import { countHit, weightOf } from '../memory.ts'
import { matchesOf } from '../patterns.ts'
import { type Match, pathOf, withCaptures } from '../request.ts'
import type { Rows } from '../rows.ts'

/** Every matching rule adds its headers. If several set the same header, the first rule wins: it is applied last. */
export default function (r: NginxHTTPRequest, head: string, rows: Rows): number {
  const matches = matchesOf<HeaderAction>(r, ['header', head, rows], pathOf(r))
  if (matches === null) return 0
  for (let rule = matches.length - 1; rule >= 0; rule--) {
    const match = matches[rule] as Match<HeaderAction>
    countHit('header', match.id, match.isCountOnly ? 1 : weightOf(r))
    for (let at = 0; !match.isCountOnly && at < match.action.length; at += 2) {
      r.headersOut[match.action[at] as string] = withCaptures(
        match.action[at + 1] as string,
        match.captures,
      )
    }
  }
  return 0
}
