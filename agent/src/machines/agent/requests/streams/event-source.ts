/** What the client of an event stream asks for, how its stream is kept open, and how it is told to connect again. */

import { randomInt } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { Writable } from 'node:stream'
import { onBeat } from '../../../../lib/os/beat.ts'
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

export const COMMENT = ':\n\n'
/** Load balancers often close a connection after a minute of silence. */
const INTERVAL = { SECONDS_MIN: 10, SECONDS_MAX: 50 }
/** With more streams the interval grows, since comments are all that idle streams cost. */
const COMMENTS_PER_SECOND = 100

/** Sends comments into event streams, so that nginx and other proxies do not take a quiet one for dead. */
export class KeepAlive {
  /** Maps each stream to the second in which it was added or last got a comment, oldest first. */
  readonly #streams = new Map<() => void, number>()
  #second = 0
  #stop: () => void = () => {}

  /** Calls `comment` from time to time. @returns what ends that */
  add(comment: () => void): () => void {
    if (this.#streams.size === 0) this.#stop = onBeat(1000, () => this.#beat())
    this.#streams.set(comment, this.#second)
    return () => {
      if (this.#streams.delete(comment) && this.#streams.size === 0) this.#stop()
    }
  }

  #beat(): void {
    this.#second++
    let left = COMMENTS_PER_SECOND
    for (const [comment, second] of this.#streams) {
      const interval = left-- > 0 ? INTERVAL.SECONDS_MIN : INTERVAL.SECONDS_MAX
      if (this.#second - second < interval) return
      this.#streams.delete(comment)
      this.#streams.set(comment, this.#second)
      comment()
    }
  }
}

/**
 * This is separate from the instance for watchers, whose number can stretch the interval to `SECONDS_MAX`. A route's stream may be the
 * response to a write, for which nginx waits only 20 s.
 */
const ofOwnRoutes = new KeepAlive()

/**
 * Keeps the event stream of a state machine's own route open, with comments between its events.
 * @returns what to call with each chunk that the route writes
 */
export function keepOpen(
  stream: Writable,
  headers: Readonly<Record<string, unknown>>,
): (chunk: Uint8Array | string) => void {
  if (stream.destroyed || 'content-encoding' in headers || 'content-length' in headers)
    return () => {}
  let tail = '\n\n'
  const comment = (): void => {
    const isBetweenEvents = /(?:\n\r?\n|\r\r)$/.test(tail)
    if (isBetweenEvents && !stream.writableEnded && stream.writableLength === 0)
      stream.write(COMMENT)
  }
  stream.once('close', ofOwnRoutes.add(comment))
  return chunk => {
    tail = (tail + Buffer.from(chunk.slice(-3)).toString('latin1')).slice(-3)
  }
}
