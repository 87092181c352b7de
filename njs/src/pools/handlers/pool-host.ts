/** The `Host` header for the backend: `$host`, with the port that the client has named. */
export default function (r: NginxHTTPRequest): string {
  const variables = r.variables
  const host = variables.host as string
  const header = variables.http_host || ''
  if (header === host) return host
  const port = /:\d{1,5}$/.exec(header)?.[0]
  // A cache key may lack the port, so a client must not get an invented one into a stored page.
  const isTrusted = !variables.upstream_cache_status || port === `:${variables.server_port}`
  return port && isTrusted ? host + port : host
}
