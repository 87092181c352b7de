import type { FixedHeaders, HeaderAction } from '../../../../agent/src/platform/njs-types.ts'
import { countHit, weightOf } from '../memory.ts'
import type { Rows } from '../rows.ts'
import byPatterns from './header-patterns.ts'

export default function header(r: NginxHTTPRequest, head: string, rows: Rows): number {
  // Otherwise the generation's `add_header` lines would add some of them again.
  if (r.variables.raft_built) r.variables.raft_cell = ''
  if (head !== '!') return byPatterns(r, head, rows)
  const fixed = JSON.parse(r.variables.raft_fixed as string) as FixedHeaders
  const headers: HeaderAction = fixed[0]
  for (let at = 0; at < headers.length; at += 2) {
    r.headersOut[headers[at] as string] = headers[at + 1] as string
  }
  const weight = weightOf(r)
  for (let at = 1; at < fixed.length; at++) countHit('header', fixed[at] as string, weight)
  return 0
}
