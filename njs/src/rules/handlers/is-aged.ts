/**
 * For `proxy_no_cache`: '1' if the response has spent more than a tenth of its lifetime in another cache.
 * `Expires` needs no such test, because it is a point in time.
 */
export default function isAged(r: NginxHTTPRequest): string {
  const variables = r.variables
  // nginx takes the lifetime from this header, and not from `Cache-Control`.
  if (variables.upstream_http_x_accel_expires) return ''
  const control = variables.upstream_http_cache_control || ''
  const lifetime = /s-maxage=(\d+)/i.exec(control) || /max-age=(\d+)/i.exec(control)
  const age = Number.parseInt(variables.upstream_http_age as string, 10)
  return lifetime && age * 10 > Number(lifetime[1]) ? '1' : ''
}
