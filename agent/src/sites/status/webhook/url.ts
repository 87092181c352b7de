/**
 * Checks the URL to which the webhook posts. Both `raft-nginx webhook set` and the leader run the
 * check. The URL is a secret, so no error message quotes the URL.
 */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

export const URL_CHARS_MAX = 2_000

/** Says why the URL cannot work, or returns null if no fault is found. */
export function urlFault(text: string): string | null {
  if (text.length > URL_CHARS_MAX) return `the URL is longer than ${URL_CHARS_MAX} characters`

  const url = /[\s\p{Cc}]/u.test(text) ? null : parsedOrNull(() => new URL(text))
  if (url === null || !/^https?:$/.test(url.protocol))
    return 'the URL must begin with https:// or http://, and have no spaces'
  if (parsedOrNull(() => decodeURIComponent(`${url.username}:${url.password}`)) === null)
    return 'percent-encode the special characters of the user and the password in the URL'

  const isDiscord = /(?:^|\.)discord(?:app)?\.com$/.test(url.hostname)
  if (isDiscord && !url.pathname.endsWith('/slack')) return 'add /slack to the URL of Discord'
  return null
}
