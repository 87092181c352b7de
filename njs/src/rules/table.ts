/**
 * A row of a compiled table; undefined if there is none. `rowTable` in agent/src/sites/compiler/output/tables.ts describes it.
 * @param table its variable
 */
export function tableRow(r: NginxHTTPRequest, table: string, name: string): string | undefined {
  const variables = r.variables
  variables.raft_key = name
  let part = variables[table]
  if (!part) return undefined
  let rows = part
  if (part[0] === '+') {
    for (let at = 1; part[0] === '+'; at++) {
      variables.raft_part = `${at}`
      part = variables[table] as string
      rows += part.slice(1)
    }
    variables.raft_part = '0'
  }
  const head = `\r${name}\t`
  const start = rows.indexOf(head)
  if (start < 0) return undefined
  const end = rows.indexOf('\r', start + 1)
  return rows.slice(start + head.length, end < 0 ? undefined : end)
}
