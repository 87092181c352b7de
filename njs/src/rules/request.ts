/** The path as rules see it: decoded, without `.` and `..`, and with single slashes even if `merge_slashes` is off. */
export function pathOf(r: NginxHTTPRequest): string {
  const path = r.uri
  return path.indexOf('//') < 0 ? path : path.replace(/\/+/g, '/')
}
