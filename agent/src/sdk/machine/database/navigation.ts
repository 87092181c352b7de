/**
 * With a `fallback`, a path that no route takes has two responses: the page for a browser's navigation, and a query's result
 * or a 404 for any other request. Both name the headers that decide, so that no cache confuses them.
 */
import type { Caller } from '../contract/caller.ts'
import type { PlainResponse } from '../contract/plain-routes.ts'

export const DECIDING_HEADERS = 'Accept, Sec-Fetch-Mode'

/** Browsers put HTML first only for a navigation. Java's HttpURLConnection does so for every request, and has GIF second. */
const ACCEPT_OF_NAVIGATION = /^text\/html *(?:,(?! *image\/gif)|$)/i

/**
 * Browsers send `Sec-Fetch-Mode` only over HTTPS and to localhost. A navigation's mode becomes `same-origin` if a service worker
 * passes it on with options of its own.
 */
export function isNavigation({ 'sec-fetch-mode': mode, accept = '' }: Caller['headers']): boolean {
  if (mode === undefined || mode === 'same-origin') return ACCEPT_OF_NAVIGATION.test(accept)
  return mode === 'navigate'
}

export function isRead(method: string): boolean {
  return method === 'GET' || method === 'HEAD'
}

export function withVary<Response extends PlainResponse>(response: Response): Response {
  return { ...response, headers: { ...response.headers, vary: DECIDING_HEADERS } }
}
