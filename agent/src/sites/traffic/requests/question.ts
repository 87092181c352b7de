/**
 * Defines the filters of `site logs` (`GET /v1/traffic/requests`), and tests a logged request
 * against them. `filters` is the schema of the URL's parameters. A `RequestsQuery` is these filters
 * plus the caller's scopes, in the form in which an agent sends them to the other gateways.
 */
import { z } from 'zod'
import {
  type LoggedRequest,
  REQUESTS_DEFAULT,
  REQUESTS_MAX,
  STATUS_FILTER,
  STATUS_FILTER_HINT,
  TEXT_CHARS_MAX,
} from '../../model/traffic/requests.ts'

const text = z.string().min(1, 'must not be empty').max(TEXT_CHARS_MAX)

export const filters = z.object({
  site: text,
  status: z.string().regex(STATUS_FILTER, STATUS_FILTER_HINT).optional(),
  path: text.optional(),
  client: text.optional(),
  backend: text.optional(),
  gateway: text.optional(),
  seconds: z.coerce.number().positive().optional(),
  limit: z.coerce.number().int().min(0).max(REQUESTS_MAX).default(REQUESTS_DEFAULT),
})

/**
 * `scopes` lists the sites and pools to which the caller's token is limited, such as
 * `site:shop.example`. It is null if the caller may see everything.
 */
export const requestsQuerySchema = filters.extend({
  scopes: z.array(z.string()).readonly().nullable(),
})

export type RequestsQuery = Readonly<z.output<typeof requestsQuerySchema>>

/** Whether a request passes the filters for status, path, client and backend. */
export function matchesFilters(
  { status, path, client, backend }: RequestsQuery,
  request: LoggedRequest,
): boolean {
  return (
    (status?.split(',').some(word => hasStatus(request, word)) ?? true) &&
    (path === undefined || hasPath(request, path)) &&
    (client === undefined || request.client === client) &&
    (backend === undefined || request.backend === backend)
  )
}

/**
 * Whether the path begins with the prefix, as typed or percent-encoded. The log has paths as they
 * were sent, and browsers encode spaces and non-ASCII characters.
 */
function hasPath({ path }: LoggedRequest, prefix: string): boolean {
  const encoded = prefix.replace(/[^!-~\p{Cs}]+/gu, encodeURIComponent)
  return path.startsWith(prefix) || path.startsWith(encoded)
}

/** Tests one word of the status filter: `404`, `5xx`, `errors` or `refused`. */
function hasStatus({ status, isError, isRefused }: LoggedRequest, word: string): boolean {
  if (word === 'errors') return isError
  if (word === 'refused') return isRefused
  return String(status).startsWith(word.replace('xx', ''))
}
