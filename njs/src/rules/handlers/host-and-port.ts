/**
 * `$raft_authority`. A `map` with an expression would overwrite the `$1` of the line that uses it.
 * agent/src/sites/rules/proxies/native.ts defines `$rn_fh` and `$rn_fp`, the headers of a trusted proxy. Only a valid name and
 * number pass, because both become part of `Location`. Of a list, only the last item is from the nearest proxy.
 */
export default function hostAndPort(r: NginxHTTPRequest): string {
  const variables = r.variables
  const host = /(?:^|,\s*)([\w.-]+|\[[\da-fA-F:.]+\])(:\d{1,5})?$/.exec(toldBy(r, 'rn_fh'))
  const told = /(?:^|,\s*)([1-9]\d{0,4})$/.exec(toldBy(r, 'rn_fp'))
  const name = host ? (host[1] as string).toLowerCase() : (variables.host as string)
  const written = host ? host[2] : /:\d{1,5}$/.exec(variables.http_host ?? '')?.[0]
  const port = told ? `:${told[1]}` : (written ?? '')
  return port === (variables.raft_scheme === 'https' ? ':443' : ':80') ? name : name + port
}

/** nginx's variable for a header also has the visitor's `X_Forwarded_Host`, so the header is read again by its exact name. */
function toldBy(r: NginxHTTPRequest, variable: string): string {
  const value = r.variables[variable] ?? ''
  const name = value && r.variables[`${variable}n`]
  return name ? (r.headersIn[name] ?? '') : value
}
