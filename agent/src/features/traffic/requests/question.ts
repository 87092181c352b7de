/** The filters of a query for recent requests. */
import { z } from 'zod'
import {
  type LoggedRequest,
  REQUESTS_DEFAULT,
  REQUESTS_MAX,
  STATUS_FILTER,
  STATUS_FILTER_HINT,
  TEXT_CHARS_MAX,
} from '../../../model/traffic/requests.ts'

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

/** `scopes` has the scopes of a limited token, or is null if the caller may see everything. */
export const question = filters.extend({ scopes: z.array(z.string()).readonly().nullable() })

export type Question = Readonly<z.output<typeof question>>

export function matches(
  { status, path, client, backend }: Question,
  request: LoggedRequest,
): boolean {
  return (
    (status?.split(',').some(word => hasStatus(request, word)) ?? true) &&
    (path === undefined || hasPath(request, path)) &&
    request.client === (client ?? request.client) &&
    request.backend === (backend ?? request.backend)
  )
}

/**
 * The log has paths as they were sent, and browsers percent-encode spaces and non-ASCII characters.
 */
function hasPath({ path }: LoggedRequest, prefix: string): boolean {
  const encoded = prefix.replace(/[^!-~\p{Cs}]+/gu, encodeURIComponent)
  return path.startsWith(prefix) || path.startsWith(encoded)
}

function hasStatus({ status, isError, isRefused }: LoggedRequest, word: string): boolean {
  if (word === 'errors') return isError
  if (word === 'refused') return isRefused
  return String(status).startsWith(word.replace('xx', ''))
}
