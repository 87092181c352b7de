/** What a stopping agent waits for. Watched queries do not count: they never end, and their clients connect again. */
import type { Duplex, Readable } from 'node:stream'
import { isEventStream } from '../../../../lib/pure/event-stream.ts'
import { SHORT_REQUEST_MS } from '../../../../types/visitors.ts'
import type { Answer } from '../../requests/requests.ts'

export class Unfinished {
  /** The number of requests without a response yet, from this host's nginx and from other agents. */
  requests = 0
  readonly #bodies = new Set<Readable>()
  /**
   * The connections on which nginx has sent a request. It may send another until it closes them, so the agent must not close them first.
   */
  readonly #connections = new Set<Duplex>()

  get size(): number {
    return this.responses + this.#connections.size
  }

  /** Counts the responses that have not begun, and those that are being streamed. */
  get responses(): number {
    return this.requests + this.#bodies.size
  }

  addConnection(connection: Duplex): void {
    if (this.#connections.has(connection)) return
    this.#connections.add(connection)
    connection.once('close', () => this.dropConnection(connection))
  }

  dropConnection(connection: Duplex): void {
    this.#connections.delete(connection)
  }

  /** Counts a streamed body until it ends. A route's event stream may never end, so it counts only at first. */
  addBodyOf(answer: Answer): Answer {
    if ('code' in answer || answer.stream?.destroyed !== false || answer.isWatched) return answer
    const { stream } = answer
    const drop = (): void => void this.#bodies.delete(stream)
    const timer = hasEvents(answer) ? setTimeout(drop, SHORT_REQUEST_MS).unref() : undefined
    this.#bodies.add(stream)
    stream.once('close', () => {
      clearTimeout(timer)
      drop()
    })
    return answer
  }
}

export function hasEvents(answer: Answer): boolean {
  return (
    !('code' in answer) && answer.stream !== null && isEventStream(answer.headers['content-type'])
  )
}
