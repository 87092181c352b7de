import type { FixedHeaders, HeaderAction } from '../../../../agent/src/platform/njs-types.ts'
import { countHit, row, weightOf } from '../memory.ts'
import { matchesOf } from '../patterns.ts'
import { type Match, pathOf, withCaptures } from '../request.ts'
import type { Rows } from '../rows.ts'

/** Every matching rule adds its headers. If several set the same header, the first rule wins: it is applied last. */
export default function header(r: NginxHTTPRequest, head: string, rows: Rows): number {
  // Otherwise the generation's `add_header` lines would add some of them again. ../ask.ts does this for the live way.
  if (rows !== row) r.variables.raft_cell = ''
  if (head === '!') return addFixed(r)
  const matches = matchesOf<HeaderAction>(r, ['header', head, rows], pathOf(r))
  if (matches === null) return 0
  const weight = weightOf(r)
  const headers = r.headersOut
  for (let rule = matches.length - 1; rule >= 0; rule--) {
    const match = matches[rule] as Match<HeaderAction>
    const isCountOnly = match[4]
    if (isCountOnly || weight > 0) countHit('header', match[1], isCountOnly ? 1 : weight)
    const pairs = match[2]
    for (let at = 0, end = isCountOnly ? 0 : pairs.length; at < end; at += 2) {
      headers[pairs[at] as string] = withCaptures(pairs[at + 1] as string, match[3])
    }
  }
  return 0
}

function addFixed(r: NginxHTTPRequest): number {
  const fixed = JSON.parse(r.variables.raft_fixed as string) as FixedHeaders
  const pairs = fixed[0]
  for (let at = 0; at < pairs.length; at += 2) {
    r.headersOut[pairs[at] as string] = pairs[at + 1] as string
  }
  const weight = weightOf(r)
  for (let at = 1; weight > 0 && at < fixed.length; at++)
    countHit('header', fixed[at] as string, weight)
  return 0
}
