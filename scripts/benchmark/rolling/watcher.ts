import type { IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../../agent/src/lib/error-message.ts'
import { send } from './balancer.ts'
import type { StoreApi } from './fleet.ts'

const RECONNECT_MS = 20

/** Follows the changes of all keys, and resumes when its stream ends, as clients of both stores must. */
export class Watcher {
  /** the values that it has received */
  readonly seen = new Set<string>()
  readonly #api: StoreApi
  readonly #port: () => number
  readonly #onError: (reason: string) => void
  readonly #stopped = new AbortController()
  #position = 0

  constructor(api: StoreApi, port: () => number, onError: (reason: string) => void) {
    this.#api = api
    this.#port = port
    this.#onError = onError
    void this.#follow()
  }

  stop(): void {
    this.#stopped.abort()
  }

  async #follow(): Promise<void> {
    const { signal } = this.#stopped
    while (!signal.aborted) {
      try {
        await this.#read(await send(this.#port(), this.#api.watch(this.#position), signal))
      } catch (error) {
        if (!signal.aborted) this.#onError(messageOf(error))
      }
      await sleep(RECONNECT_MS)
    }
  }

  #read(stream: IncomingMessage): Promise<void> {
    let rest = ''
    stream.setEncoding('utf8').on('data', (chunk: string) => {
      const lines = (rest + chunk).split('\n')
      rest = lines.pop() ?? ''
      for (const line of lines) this.#onLine(line)
    })
    return new Promise(resolve => stream.once('close', resolve))
  }

  #onLine(line: string): void {
    const changes = this.#api.changesIn(line)
    if (changes === null) return
    this.#position = changes.position
    for (const value of changes.values.map(atob)) {
      if (this.seen.has(value)) this.#onError('a write came twice')
      this.seen.add(value)
    }
  }
}
