import { FOR_CACHES } from '../../../../agent/src/sites/model/rules/cache-headers.ts'
import type {
  FixedHeaders,
  HeaderAction,
  PatternFlags,
} from '../../../../agent/src/types/njs-types.ts'
import { countHit, row, weightOf } from '../memory.ts'
import matchesOf from '../patterns.ts'
import { type Match, pathOf } from '../request.ts'
import type { Rows } from '../rows.ts'
import capturesOf from './captures.ts'
import withCaptures from './with-captures.inner.ts'

const COUNT_ONLY: PatternFlags['countOnly'] = 32

/** Every matching rule adds its headers. If several set the same header, the first rule wins: it is applied last. */
export default function header(r: NginxHTTPRequest, head: string, rows: Rows): number {
  // Otherwise the generation's `add_header` lines would add some of them again. ../ask.ts does this for dynamic rules.
  if (rows !== row) r.variables.raft_cell = ''
  if (head === '!') return addFixed(r, r.variables.raft_fixed as string)
  // The only rule is for `/*`: see agent/src/sites/rules/kinds/header.ts.
  if (head.length > 6) return addFixed(r, head.slice(6))
  const matches = matchesOf<HeaderAction>(r, ['header', head, rows], pathOf(r))
  if (matches === null) return 0
  const weight = headerWeightOf(r)
  for (let rule = matches.length - 1; rule >= 0; rule--) {
    const match = matches[rule] as Match<HeaderAction>
    const isCountOnly = (match[3] & COUNT_ONLY) > 0
    if (isCountOnly || weight > 0) countHit('header', match[1], isCountOnly ? 1 : weight)
    if (!isCountOnly) addHeaders(r, match)
  }
  return 0
}

/** The traffic log of a site has only the headers that nginx has added by itself. */
function headerWeightOf(r: NginxHTTPRequest): number {
  return r.variables.raft_hits ? 1 : weightOf(r)
}

function addHeaders(r: NginxHTTPRequest, match: Match<HeaderAction>): void {
  const pairs = match[4]
  let captures: string[] | undefined
  for (let at = 0; at < pairs.length; at += 2) {
    let value = pairs[at + 1] as string
    if (value.indexOf('$') >= 0) {
      captures ||= capturesOf(r, match)
      value = withCaptures(value, captures)
    }
    setHeader(r, pairs[at] as string, value)
  }
}

/** `$rn_ruled` makes nginx run keep-private.ts. It exists once a rule for caches has been compiled. */
function setHeader(r: NginxHTTPRequest, name: string, value: string): void {
  r.headersOut[name] = value
  if (FOR_CACHES.test(name) && r.variables.rn_ruled === '') r.variables.rn_ruled = '1'
}

function addFixed(r: NginxHTTPRequest, json: string): number {
  const fixed = JSON.parse(json) as FixedHeaders
  const pairs = fixed[0]
  for (let at = 0; at < pairs.length; at += 2) {
    setHeader(r, pairs[at] as string, pairs[at + 1] as string)
  }
  const weight = headerWeightOf(r)
  for (let at = 1; weight > 0 && at < fixed.length; at++)
    countHit('header', fixed[at] as string, weight)
  return 0
}
