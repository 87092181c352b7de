/** The texts in a backend's `detail`. The stored result of a health check has its HTTP status only there, as `status 302`. */

/** The `detail` of a socket in a pool with a health check. It has no stored verdict. */
export const OWN_SOCKETS = 'each gateway checks its own socket'
/** Ends the `detail` of a check to which php-fpm responds that it lacks the script. */
export const SCRIPT_UNKNOWN = 'php-fpm does not find the script (see --php-root)'
/** Ends the `detail` of a backend whose host name cannot be looked up. It keeps its last addresses. */
export const NAME_SERVER_FAILS = 'its name server fails'

/** Null if the check got no HTTP response. */
function statusInDetail(detail: string): number | null {
  const [, status] = /^status (\d{3})/.exec(detail) ?? []
  return status === undefined ? null : Number(status)
}

/** Whether the backend has responded to the check with an HTTP status. */
export function isResponseDetail(detail: string): boolean {
  return statusInDetail(detail) !== null
}

export function isRedirectDetail(detail: string): boolean {
  return Math.floor((statusInDetail(detail) ?? 0) / 100) === 3
}

/** Whether the backend has refused the check's request or its handshake, as it does for a name that it does not serve. */
export function isRefusalDetail(detail: string): boolean {
  return Math.floor((statusInDetail(detail) ?? 0) / 100) === 4 || /^(?:TLS|ERR_SSL)/.test(detail)
}
