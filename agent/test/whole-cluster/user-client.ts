/**
 * A client that behaves as reference/http-api.md recommends: it follows redirects and repeats requests that
 * had no effect.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { NodePlace } from '../../../scripts/lib/layout.ts'
import { EventStream } from '../keys/api/event-stream.ts'
import { type Asking, Interrupted } from '../server/http/client-cases/api.ts'
import { type Answer, request } from '../server/http/raw-client.ts'

/** What has happened to the requests. */
export interface Tally {
  redirects: number
  /** most redirects of a single request */
  redirectsMost: number
  repeated: number
  interrupted: number
}

/** The leader may change while a redirect is followed. */
const REDIRECTS_MAX = 10
const REPEAT_AFTER_MS = 25
const PATIENCE_MS = 60_000
/** Statuses of requests that had no effect. */
const NOT_DONE = [307, 421, 429, 503]
/** Statuses of requests that may have had an effect. Reads may be repeated anyway. */
const UNKNOWN = [0, 502, 504]
/** On Consul's routes a 500 with one of these lines stands for another status. */
const CONSUL_LINES: ReadonlyMap<string, number> = new Map([
  ['No cluster leader', 503],
  ['leadership lost while committing log', 504],
])

export class UserClient {
  readonly #gateway: { readonly host: string; readonly port: number }
  readonly #tally: Tally
  readonly #patient: boolean
  #closed = false

  constructor({ gatewayPort }: NodePlace, tally: Tally, patient: boolean) {
    this.#gateway = { host: '127.0.0.1', port: gatewayPort }
    this.#tally = tally
    this.#patient = patient
  }

  /** @throws Interrupted if the result of a write is unknown */
  async ask(line: string, asking: Asking = {}): Promise<Answer> {
    const reads = /^(?:GET|HEAD) /.test(line)
    const deadline = performance.now() + PATIENCE_MS
    for (;;) {
      const answer = await this.#followed(line, asking)
      const status = CONSUL_LINES.get(answer.body) ?? answer.status
      if (!this.#patient) return answer
      if (UNKNOWN.includes(status) && !reads) throw new Interrupted(`${line}: ${status}`)
      if (![...NOT_DONE, ...UNKNOWN].includes(status)) return answer
      if (this.#closed) throw new Interrupted('closed')
      if (performance.now() > deadline)
        throw new Error(`${line}: still ${status} after ${PATIENCE_MS / 1000} s`)
      this.#tally.repeated++
      await sleep(REPEAT_AFTER_MS)
    }
  }

  watch(parameters: string, headers: Readonly<Record<string, string>> = {}): EventStream {
    return new EventStream(this.#gateway, `/v1/watch${parameters}`, { ...headers })
  }

  /** Requests that are still open are not repeated any more. */
  close(): void {
    this.#closed = true
  }

  /** Follows redirects with the same method, headers and body, as 307 demands. */
  async #followed(line: string, asking: Asking): Promise<Answer> {
    let answer = await request(this.#gateway, line, asking)
    for (let hop = 0; answer.status === 307 && hop < REDIRECTS_MAX; hop++) {
      this.#tally.redirects++
      this.#tally.redirectsMost = Math.max(this.#tally.redirectsMost, hop + 1)
      const [, port, target] =
        /^http:\/\/127\.0\.0\.1:(\d+)(\/.*)$/.exec(answer.headers.get('location') ?? '') ?? []
      if (port === undefined) throw new Error(`${line}: 307 without a valid Location header`)
      const method = line.slice(0, line.indexOf(' '))
      const where = { host: '127.0.0.1', port: Number(port) }
      answer = await request(where, `${method} ${target}`, asking)
    }
    return answer
  }
}
