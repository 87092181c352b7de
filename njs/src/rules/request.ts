/** The path as rules see it: decoded, without `.` and `..`, and with single slashes even if `merge_slashes` is off. */
export function pathOf(r: NginxHTTPRequest): string {
  const path = r.uri
  return path.indexOf('//') < 0 ? path : path.replace(/\/+/g, '/')
}

/** Certificates must be renewed even while a site is closed or has moved. */
export function isAcmeChallenge(r: NginxHTTPRequest): boolean {
  return /^\/\.well-known\/acme-challenge\/[\w-]+$/.test(r.variables.request_uri as string)
}
