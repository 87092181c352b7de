/** The stored result of a health check has its HTTP status only in its text, as `status 302`. */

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
