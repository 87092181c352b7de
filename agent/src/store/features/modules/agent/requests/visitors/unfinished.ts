/** What a stopping agent waits for. Event streams do not count: they never end, and their clients connect again. */
import type { Duplex } from 'node:stream'
import { isEventStream } from '../../../../../../framework/http/reply.ts'
import type { Answer } from '../requests.ts'

export class Unfinished {
  /** Of this host's nginx, and of other agents. */
  requests = 0
  /** On which nginx has sent a request. It may send another until it closes them, so the agent must not close them first. */
  readonly #connections = new Set<Duplex>()

  get size(): number {
    return this.requests + this.#connections.size
  }

  addConnection(connection: Duplex): void {
    if (this.#connections.has(connection)) return
    this.#connections.add(connection)
    connection.once('close', () => this.dropConnection(connection))
  }

  dropConnection(connection: Duplex): void {
    this.#connections.delete(connection)
  }

  /** Counts a streamed body as a request until it ends. */
  addBodyOf(answer: Answer): Answer {
    if ('code' in answer || answer.stream?.destroyed !== false || hasEvents(answer)) return answer
    this.requests++
    answer.stream.once('close', () => this.requests--)
    return answer
  }
}

export function hasEvents(answer: Answer): boolean {
  return (
    !('code' in answer) && answer.stream !== null && isEventStream(answer.headers['content-type'])
  )
}
