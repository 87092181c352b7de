import type { PatternFlags } from '../../../../agent/src/types/njs-types.ts'
import type { Match } from '../request.ts'
import queryKey from './query-key.ts'
import tryExpressions from './try-expressions.inner.ts'

const PREFIX: PatternFlags['prefix'] = 1
const EXPRESSION: PatternFlags['expression'] = 2
const IGNORE_CASE: PatternFlags['ignoreCase'] = 4
const QUERY: PatternFlags['query'] = 8
const HTTP: PatternFlags['http'] = 64
const HTTPS: PatternFlags['https'] = 128
const PORT: PatternFlags['port'] = 256

/** The entries that match, in their order; null if there are none. @param rows entries in JSON, each after a comma */
export default function tryEntries<Action>(
  r: NginxHTTPRequest,
  rows: string,
  paths: readonly [decoded: string, encoded: string],
  isPurge: boolean,
): Match<Action>[] | null {
  const entries = JSON.parse(`[0${rows}]`) as Match<Action>[]
  let matches: Match<Action>[] = []
  let expressions: Match<Action>[] | undefined
  for (let at = entries.length - 1; at > 0; at--) {
    const entry = entries[at] as Match<Action>
    const flags = entry[3]
    if (flags >= HTTP && !hasOrigin(r, flags)) continue
    if (flags & EXPRESSION) {
      expressions ||= []
      expressions[expressions.length] = entry
    } else if (entry[1] === '/*' || hasPath(r, entry, paths[1], isPurge)) {
      matches[matches.length] = entry
    }
  }
  if (expressions) matches = matches.concat(tryExpressions(r, expressions, paths, isPurge))
  if (matches.length > 1) matches.sort((a, b) => a[0] - b[0] || (a[1] < b[1] ? -1 : 1))
  return matches.length === 0 ? null : matches
}

/** Whether the visitor has used the pattern's scheme and port. */
function hasOrigin(r: NginxHTTPRequest, flags: number): boolean {
  const variables = r.variables
  const other = variables.raft_scheme === 'https' ? HTTP : HTTPS
  if (flags & other) return false
  if (flags < PORT) return true
  return Math.floor(flags / PORT) === Number(variables.raft_port)
}

function hasPath(
  r: NginxHTTPRequest,
  entry: Match<unknown>,
  path: string,
  isPurge: boolean,
): boolean {
  const flags = entry[3]
  const text = (entry[5] as string | undefined) ?? entry[1].slice(entry[2])
  let given = path
  if (flags & QUERY) given += `?${queryKey(r, isPurge)}`
  else if (flags & PREFIX) given = `${path.slice(0, text.length - 1)}*`
  return given === text || ((flags & IGNORE_CASE) > 0 && given.toLowerCase() === text.toLowerCase())
}
