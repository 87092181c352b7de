/** Finds the rules whose pattern matches a request. agent/src/ops/rules/pattern-compiler.ts describes the rows. */
import tryEntries from './handlers/try-entries.ts'
import { encodePath, type Match } from './match.ts'

/** In the order of the rules. Null if none matches. @param path decoded and normalised */
export function matchesOf<Action>(
  r: NginxHTTPRequest,
  kind: string,
  head: string,
  path: string,
): Match<Action>[] | null {
  const encoded = encodePath(path)
  const key = encoded.toLowerCase()
  let rows = candidates(r, kind, head, key)
  const ofHosts = head.slice(3, 6)
  if (ofHosts !== '000') rows += candidates(r, kind, ofHosts, r.variables.host + key)
  return rows === '' ? null : tryEntries<Action>(r, { rows, path, encoded })
}

/** The rows that may have a match, each after a comma. @param key lower-case path, with or without the host */
function candidates(r: NginxHTTPRequest, kind: string, digits: string, key: string): string {
  const dict = ngx.shared.raft_rules as NgxSharedDict<string>
  let rows = ''
  const add = (name: string) => {
    const entries = dict.get(name)
    if (entries !== undefined) rows += `,${entries}`
  }
  if (digits[0] === '1') add(`${kind}=${key}`)
  if (digits[1] === '1' && r.variables.args) add(`${kind}=${key}?${r.variables.args.toLowerCase()}`)
  const root = key.indexOf('/')
  for (let left = +(digits[2] as string), slash = root; left > 0 && slash >= 0; left--) {
    const next = key.indexOf('/', slash + 1)
    const end = next < 0 ? key.length : next
    const lengths = dict.get(`${kind}:${key.slice(0, slash + 1)}`)
    slash = next
    if (lengths === undefined) continue
    ;(JSON.parse(lengths) as number[]).forEach(length => {
      if (root + length <= end) add(`${kind}^${key.slice(0, root + length)}`)
    })
  }
  return rows
}
