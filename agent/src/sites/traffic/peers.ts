/**
 * Helpers for the queries that `top` and `site logs` send to other gateways: the query string, and
 * the text that tells the user why a gateway is missing from the result.
 */

import type { Silence } from '../../platform/gather/topic.ts'

/**
 * Encodes a query as `range=1h&site=shop.example`. Undefined fields are left out. `scopes` lists
 * the sites and pools to which the caller's token is limited, or is null.
 */
export function toQueryString({
  scopes,
  ...rest
}: {
  readonly scopes: readonly string[] | null
}): string {
  const fields = Object.entries({ ...rest, scopes: scopes?.join(' ') })
  return fields
    .filter((field): field is [string, string] => field[1] !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(value)}`)
    .join('&')
}

/**
 * Describes why a gateway did not deliver a response. `Silence` has a code for the reason, the HTTP
 * status if there was one, and a text.
 */
export function silenceText({ reason, status, detail }: Silence): string {
  if (reason === 'edge-offline') return 'off, cut off from the core, or too slow'
  if (reason === 'agent-too-old') return detail
  if (reason !== 'agent-error') return `its agent does not answer: ${detail}`
  return status === null ? detail : `it answers ${status}: ${detail}`
}
