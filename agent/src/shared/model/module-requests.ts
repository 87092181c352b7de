/** The headers by which nginx, the relay and agents tell each other whether a request for a module may have run. */

/** nginx sets it on a read that it repeats after an agent has got the read and has not responded. */
export const REPEATED_HEADER = 'x-raft-repeated'

/** An agent sets it to `answered` on a 503 that is an author's own. Nobody may repeat that request. */
export const VERDICT_HEADER = 'x-raft-verdict'

/** Marks the response of an error that a route has got from raft-nginx. It never leaves the route's process. */
export const CLAIM_HEADER = 'x-raft-claim'

/** For `VERDICT_HEADER`. Any other 503 says that the request has not run. */
export function isAuthors503({ status, verdict }: { status: number; verdict: string }): boolean {
  return status === 503 && verdict === 'answered'
}
