/** Sends comments into event streams, so that nginx and other proxies do not take a quiet one for dead. */
import type { Writable } from 'node:stream'
import { onBeat } from '../../../../lib/os/beat.ts'

export const COMMENT = ':\n\n'
/** Load balancers often close a connection after a minute of silence. */
const INTERVAL = { SECONDS_MIN: 10, SECONDS_MAX: 50 }
/** With more streams the interval grows, since comments are all that idle streams cost. */
const COMMENTS_PER_SECOND = 100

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
