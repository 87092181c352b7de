/**
 * With a `fallback`, a path that no route takes has two responses: the page for a browser's navigation, and a query's result
 * or a 404 for any other request. Both name the headers that decide, so that no cache confuses them.
 */
import type { Caller } from '../contract/caller.ts'
import type { PlainResponse } from '../contract/plain-routes.ts'

export const DECIDING_HEADERS = 'Accept, Sec-Fetch-Mode'

/** Browsers send `Sec-Fetch-Mode` only over HTTPS and to localhost. Only their navigations prefer HTML. */
export function isNavigation({ 'sec-fetch-mode': mode, accept = '' }: Caller['headers']): boolean {
  return mode === undefined ? /^text\/html *(?:,|$)/i.test(accept) : mode === 'navigate'
}

export function isRead(method: string): boolean {
  return method === 'GET' || method === 'HEAD'
}

export function withVary(response: PlainResponse): PlainResponse {
  return { ...response, headers: { ...response.headers, vary: DECIDING_HEADERS } }
}
