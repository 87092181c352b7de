/** Finds the rules whose pattern matches a request. agent/src/sites/rules/pattern-compiler.ts describes the rows. */
import queryKey from './handlers/query-key.ts'
import tryEntries from './handlers/try-entries.ts'
import { encodePath, type Match } from './request.ts'
import type { Rows } from './rows.ts'

/** Headers and redirects ask about the same path. */
let lastPath = ''
let encoded = ''
let lowerCase = ''

/** The rules of one kind. `head`: its six digits. */
type Index = readonly [kind: string, head: string, rows: Rows]

/** In the order of the rules. Null if none matches. @param path decoded and normalised */
export default function matchesOf<Action>(
  r: NginxHTTPRequest,
  index: Index,
  path: string,
): Match<Action>[] | null {
  if (path !== lastPath) {
    encoded = encodePath(path)
    lowerCase = encoded.toLowerCase()
    lastPath = path
  }
  const head = +index[1]
  const ofHosts = head % 1000
  let rows = head === ofHosts ? '' : candidates(r, index, (head - ofHosts) / 1000, '')
  if (ofHosts !== 0) rows += candidates(r, index, ofHosts, r.variables.host as string)
  return rows === '' ? null : tryEntries<Action>(r, rows, [path, encoded], index[0] === 'purge')
}

/** The rows that may have a match, each after a comma. @param digits three of the head */
function candidates(r: NginxHTTPRequest, index: Index, digits: number, host: string): string {
  const kind = index[0]
  const row = index[2]
  const key = host + lowerCase
  const exact = digits >= 100 ? row(`${kind}=${key}`) : undefined
  let rows = exact === undefined ? '' : `,${exact}`
  let query = digits % 100 >= 10 && (kind === 'purge' ? queryKey(r, true) : r.variables.args)
  if (query) {
    if (kind !== 'purge' && /[^\w=&+.,-]/.test(query)) query = queryKey(r, false)
    const entries = row(`${kind}=${key}?${query.toLowerCase()}`)
    if (entries !== undefined) rows += `,${entries}`
  }
  return digits % 10 === 0 ? rows : rows + byStart(index, key, host.length, digits % 10)
}

/** @param root where the path begins in the key @param depth how many directories to look into */
function byStart(index: Index, key: string, root: number, depth: number): string {
  const kind = index[0]
  const row = index[2]
  let rows = ''
  for (let slash = root, left = depth; left > 0 && slash >= 0; left--) {
    const directory = key.slice(0, slash + 1)
    const lengths = row(`${kind}:${directory}`)
    slash = key.indexOf('/', slash + 1)
    if (lengths === undefined) continue
    const end = slash < 0 ? key.length : slash
    const all = lengths === '[1]' ? [1] : (JSON.parse(lengths) as number[])
    for (let at = all.length - 1; at >= 0; at--) {
      const length = root + (all[at] as number)
      const entries = length <= end && row(`${kind}^${key.slice(0, length)}`)
      if (entries) rows += `,${entries}`
    }
  }
  return rows
}
