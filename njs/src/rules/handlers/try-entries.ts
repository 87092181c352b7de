import type { PatternEntry, PatternFlags } from '../../../../agent/src/platform/njs-types.ts'
import { encodePath, type Match, queryOf } from '../request.ts'

interface Search {
  readonly path: string
  readonly encoded: string
}

const PREFIX: PatternFlags['prefix'] = 1
const EXPRESSION: PatternFlags['expression'] = 2
const IGNORE_CASE: PatternFlags['ignoreCase'] = 4
const QUERY: PatternFlags['query'] = 8
const ENCODED: PatternFlags['encoded'] = 16
const COUNT_ONLY: PatternFlags['countOnly'] = 32

/** The entries that match, in their order; null if there are none. @param rows entries in JSON, each after a comma */
export default function tryEntries<Action>(
  r: NginxHTTPRequest,
  rows: string,
  path: string,
  encoded: string,
): Match<Action>[] | null {
  const entries = JSON.parse(`[0${rows}]`) as PatternEntry<Action>[]
  const matches: Match<Action>[] = []
  let count = 0
  for (let at = entries.length - 1; at > 0; at--) {
    const entry = entries[at] as PatternEntry<Action>
    const id = entry[1]
    const flags = entry[3]
    try {
      const captures =
        id === '/*'
          ? [encoded, encoded.slice(1)]
          : capturesOf(r, { path, encoded }, id.slice(entry[2]), flags)
      if (captures === null) continue
      matches[count++] = [
        entry[0],
        id,
        entry[4],
        captures,
        (flags & COUNT_ONLY) > 0,
        (flags & QUERY) > 0,
      ]
    } catch (error) {
      r.error(`raft-nginx: the rule ${id} was skipped: ${error}`)
    }
  }
  if (count > 1) matches.sort((a, b) => a[0] - b[0] || (a[1] < b[1] ? -1 : 1))
  return count === 0 ? null : matches
}

function capturesOf(
  r: NginxHTTPRequest,
  search: Search,
  text: string,
  flags: number,
): string[] | null {
  let subject = flags & ENCODED ? search.encoded : search.path
  if (flags & QUERY && r.variables.args) subject += `?${queryOf(r)}`
  if (flags & EXPRESSION) {
    const groups = groupsOf(subject, text, flags)
    return groups && [search.encoded].concat(groups)
  }
  const given = flags & PREFIX ? `${subject.slice(0, text.length - 1)}*` : subject
  const isEqual =
    given === text || (flags & IGNORE_CASE && given.toLowerCase() === text.toLowerCase())
  return isEqual ? [search.encoded, subject.slice(text.length - 1)] : null
}

function groupsOf(subject: string, source: string, flags: number): string[] | null {
  const found = new RegExp(source, flags & IGNORE_CASE ? 'i' : '').exec(subject)
  if (found === null) return null
  return found.slice(1).map(group => (flags & ENCODED ? group : encodePath(group ?? '')) ?? '')
}
