/** The errors that `PlainRoutes` respond with. */
import type { FieldError } from '../../../types/field-errors.ts'
import type { PlainResponse } from './plain-routes.ts'

const TITLES = { 400: 'Bad Request', 404: 'Not Found', 405: 'Method Not Allowed' }

/** Builds the same response as the store's `problemReply`, which a deployed bundle cannot import. */
export function problemResponse(
  status: keyof typeof TITLES,
  fields: { code: string; detail: string; errors?: readonly FieldError[] | undefined },
): PlainResponse {
  const title = TITLES[status]
  const body = { type: 'about:blank', title, status, ...fields, leader: null, retryable: false }
  const headers = { 'Content-Type': 'application/problem+json' }
  return { status, headers, body: `${JSON.stringify(body)}\n` }
}
