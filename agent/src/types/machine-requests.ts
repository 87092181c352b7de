/** The headers by which nginx, the relay and agents tell each other whether a request for a state machine may have run. */

/** nginx sets it on a request that it repeats or redirects after an attempt that may have run. Our client does so for reads. */
export const REPEATED_HEADER = 'x-raft-repeated'

/** An agent sets it on a 429, 502, 503 or 504 that is a state machine's own: to `written` if a command may have run, else to `answered`. */
export const VERDICT_HEADER = 'x-raft-verdict'

/** Marks the response of an error that a route has got from raft-nginx. It never leaves the route's process. */
export const CLAIM_HEADER = 'x-raft-claim'

/** Returns the value of `VERDICT_HEADER`, or null if the response has none. Any other 429 or 503 says that the request has not run. */
export function verdictHeaderOf(response: {
  readonly status: number
  readonly verdict: string
  readonly hasWritten: boolean
}): string | null {
  const invitesRetry = response.status === 429 || (response.status >= 502 && response.status <= 504)
  if (!invitesRetry || response.verdict !== 'answered') return null
  return response.hasWritten ? 'written' : 'answered'
}
