/** Finds the rules whose pattern matches a request. agent/src/features/rules/pattern-compiler.ts describes the rows. */
import tryEntries from './handlers/try-entries.ts'
import { encodePath, type Match } from './request.ts'
import type { Rows } from './rows.ts'

/** The rules of one kind. */
type Index = readonly [kind: string, head: string, rows: Rows]

/** In the order of the rules. Null if none matches. @param path decoded and normalised */
export function matchesOf<Action>(
  r: NginxHTTPRequest,
  index: Index,
  path: string,
): Match<Action>[] | null {
  const head = index[1]
  const encoded = encodePath(path)
  const key = encoded.toLowerCase()
  let rows = head.slice(0, 3) === '000' ? '' : candidates(r, index, head, key)
  const ofHosts = head.slice(3, 6)
  if (ofHosts !== '000') rows += candidates(r, index, ofHosts, r.variables.host + key)
  return rows === '' ? null : tryEntries<Action>(r, { rows, path, encoded })
}

/** The rows that may have a match, each after a comma. @param key lower-case path, with or without the host */
function candidates(r: NginxHTTPRequest, index: Index, digits: string, key: string): string {
  const kind = index[0]
  const row = index[2]
  let rows = ''
  const add = (name: string) => {
    const entries = row(name)
    if (entries !== undefined) rows += `,${entries}`
  }
  if (digits[0] === '1') add(`${kind}=${key}`)
  if (digits[1] === '1' && r.variables.args) add(`${kind}=${key}?${r.variables.args.toLowerCase()}`)
  let left = +(digits[2] as string)
  if (left === 0) return rows
  const root = key.indexOf('/')
  for (let slash = root; left > 0 && slash >= 0; left--) {
    const next = key.indexOf('/', slash + 1)
    const end = next < 0 ? key.length : next
    const lengths = row(`${kind}:${key.slice(0, slash + 1)}`)
    slash = next
    if (lengths === undefined) continue
    const all = JSON.parse(lengths) as number[]
    for (let at = all.length - 1; at >= 0; at--) {
      const length = root + (all[at] as number)
      if (length <= end) add(`${kind}^${key.slice(0, length)}`)
    }
  }
  return rows
}
