import { equal } from 'node:assert/strict'
import type { EventStream } from '../../../keys/api/event-stream.ts'
import type { Answer } from '../raw-client.ts'

export interface Asking {
  readonly headers?: readonly string[]
  readonly body?: string | Buffer
}

export interface Api {
  /** Prefix of keys that only this case writes. Needs no percent-encoding. */
  readonly prefix: string
  /** The leader does not change during the case. Otherwise the headers of a response may say that there is none. */
  readonly steady: boolean
  /** Returns the final response, after retries. @throws Interrupted if the outcome is unknown */
  ask(line: string, asking?: Asking): Promise<Answer>
  /** Opens `/v1/watch` with these parameters. The caller closes it. */
  watch(parameters: string, headers?: Readonly<Record<string, string>>): EventStream
  until(what: string, check: () => boolean): Promise<void>
}

/** The outcome of a write is unknown, or the change history of a stopped agent is lost. The case starts again with another prefix. */
export class Interrupted extends Error {}

export interface ClientCase {
  readonly name: string
  /** @throws AssertionError */
  readonly run: (api: Api) => Promise<void>
}

export interface Row {
  readonly Key: string
  readonly Value: string | null
  readonly Flags: number
  readonly LockIndex: number
  readonly CreateIndex: number
  readonly ModifyIndex: number
  readonly Session?: string
}

export const base64 = (text: string): string => Buffer.from(text).toString('base64')

/** Sends requests for keys below the prefix of the case. */
export class Caller {
  readonly prefix: string
  readonly #api: Api

  constructor(api: Api) {
    this.prefix = api.prefix
    this.#api = api
  }

  put(target: string, body: string | Buffer = '', ...headers: string[]): Promise<Answer> {
    return this.#api.ask(`PUT /v1/kv/${this.prefix}${target}`, { body, headers })
  }

  get(target: string, ...headers: string[]): Promise<Answer> {
    return this.#api.ask(`GET /v1/kv/${this.prefix}${target}`, { headers })
  }

  del(target: string, ...headers: string[]): Promise<Answer> {
    return this.#api.ask(`DELETE /v1/kv/${this.prefix}${target}`, { headers })
  }

  async row(key: string): Promise<Row> {
    const [row] = JSON.parse((await this.get(key)).body) as [Row]
    return row
  }

  /** Names of keys, without the prefix. */
  async names(target: string): Promise<string[]> {
    const names = JSON.parse((await this.get(target)).body) as string[]
    return names.map(name => name.slice(this.prefix.length))
  }

  txn(...steps: readonly object[]): Promise<Answer> {
    return this.#api.ask('PUT /v1/txn', { body: JSON.stringify(steps.map(KV => ({ KV }))) })
  }

  async session(body: object = {}): Promise<string> {
    const answer = await this.#api.ask('PUT /v1/session/create', { body: JSON.stringify(body) })
    equal(answer.status, 200)
    return (JSON.parse(answer.body) as { ID: string }).ID
  }
}

export const indexOf = (answer: Answer): number => Number(answer.headers.get('x-consul-index'))
/** The ModifyIndex of the written key. */
export const tagOf = (answer: Answer): number =>
  Number(answer.headers.get('etag')?.replaceAll('"', ''))
/** Header for a read that must show at least what the response showed, on any node. */
export const seen = (answer: Answer): string =>
  `X-Raft-Min-Index: ${answer.headers.get('x-raft-index')}`
