/** What the client of an event stream asks for, and how it is told to connect again. */
import { randomInt } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { PassedRequest } from '../../../shared/protocol.ts'

const RETRY = { MS_MIN: 500, MS_MAX: 1500 }

/** @param name in lower case */
export function headerOf({ headers }: Pick<PassedRequest, 'headers'>, name: string): string {
  for (let at = 0; at < headers.length; at += 2)
    if (headers[at]?.length === name.length && headers[at]?.toLowerCase() === name)
      return headers[at + 1] ?? ''
  return ''
}

/** A client that takes JSON too gets JSON. */
export function wantsEvents(accept: string): boolean {
  return /text\/event-stream/i.test(accept) && !/application\/json/i.test(accept)
}

/** Says when to connect again. The time is random, so that not all clients come at once. */
export function retryField(factor = 1): string {
  return `retry: ${factor * randomInt(RETRY.MS_MIN, RETRY.MS_MAX)}\n`
}

/** Agrees with `$rn_is_watcher` in a site's nginx configuration. */
export function isEventSource({ method, headers }: IncomingMessage): boolean {
  return method === 'GET' && headers.accept === 'text/event-stream'
}
