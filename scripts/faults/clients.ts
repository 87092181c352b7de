/** Clients that increment the counter through random gateways while agents are killed. */

import { setTimeout as sleep } from 'node:timers/promises'
import { Prng } from '../../agent/src/lib/pure/prng.ts'
import { type Answer, type Ask, Client } from '../../agent/test/whole-cluster/client.ts'
import type { Subject } from './subjects.ts'
import { endingOf, type Tally } from './tally.ts'

const CLIENTS = 6
/** Pause between two requests of a client, so that the host has time for the cluster. */
const PAUSE_MS = 15
/** Pause after a rejected request. */
const RETRY_MS = 40
const TIMEOUT_MS = 8_000
/** Percentage of increments with an Idempotency-Key, and of consistent reads. */
const KEYED = 12
const READS = 8
/** Time limit for the last answers to repeated requests, ms. */
const LAST_ANSWERS_MS = 60_000
/** Number of answered requests that are sent again at the end. */
const REPEATED_MAX = 60

/** In the gateway's response to a state machine's read that it does not repeat: see njs/src/machine-read.ts. */
const READ_LOST = 'an agent ended or hung while it had this read'

export interface ClientsOptions {
  readonly subject: Subject
  readonly tally: Tally
  readonly seed: number
  /** whether disks fail while their agents run */
  readonly disksFail: boolean
  /** URLs of the current gateways */
  readonly gateways: () => readonly string[]
}

export class Clients {
  readonly #options: ClientsOptions
  readonly #clients = new Map<string, Client>()
  #stopped = false
  #abandoned = false
  #patience = Number.POSITIVE_INFINITY
  #running: readonly Promise<void>[] = []

  constructor(options: ClientsOptions) {
    this.#options = options
  }

  start(): void {
    const prngs = Array.from({ length: CLIENTS }, (_, at) => new Prng(this.#options.seed + at))
    this.#running = prngs.map((prng, at) => this.#run(prng, `${this.#options.seed}-${at}`))
  }

  /**
   * Call this when every agent runs. Waits until repeated requests have a response, or counts them
   * as unknown.
   */
  async stop(): Promise<void> {
    this.#stopped = true
    this.#patience = performance.now() + LAST_ANSWERS_MS
    await Promise.all(this.#running)
  }

  /** Stops the clients after a failed run, without waiting for answers. */
  async abandon(): Promise<void> {
    this.#stopped = true
    this.#abandoned = true
    this.#patience = 0
    await Promise.all(this.#running)
  }

  /** Sends answered requests again and checks that they get the same answer. */
  async repeat(prng: Prng): Promise<void> {
    const { tally } = this.#options
    const keys = [...tally.keys.keys()]
    while (keys.length > REPEATED_MAX) keys.splice(prng.between(0, keys.length), 1)
    for (const key of keys) {
      const number = await this.#untilAnswered(prng, key)
      if (number === undefined) tally.violation(`the repeated request ${key} got no response`)
      else tally.repeated(key, number)
    }
  }

  async #run(prng: Prng, name: string): Promise<void> {
    for (let count = 0; !this.#stopped; count++) {
      const kind = prng.between(0, 100)
      if (kind < KEYED) await this.#incrementOnce(prng, `${name}-${count}`)
      else if (kind < KEYED + READS) await this.#read(prng)
      else await this.#increment(prng)
      await sleep(PAUSE_MS)
    }
  }

  async #increment(prng: Prng): Promise<void> {
    const { subject, tally } = this.#options
    const begun = tally.begin()
    const answer = await this.#ask(prng, subject.increment)
    tally.end(begun, answer.status, numberIn(subject, answer))
    if (answer.status !== 200) await sleep(RETRY_MS)
  }

  /** Repeats the request through any gateway until the response is 200. It must count once. */
  async #incrementOnce(prng: Prng, key: string): Promise<void> {
    const { tally } = this.#options
    const begun = tally.begin()
    const number = await this.#untilAnswered(prng, key)
    if (number === undefined) {
      tally.end(begun, 0, null)
      if (!this.#abandoned) tally.violation(`the request ${key} was never answered`)
    } else tally.endKey(begun, key, number)
  }

  /** @returns undefined if there was no response in time */
  async #untilAnswered(prng: Prng, key: string): Promise<number | null | undefined> {
    const { subject, tally } = this.#options
    const ask = { ...subject.increment, headers: { 'Idempotency-Key': key } }
    for (;;) {
      const answer = await this.#ask(prng, ask)
      if (answer.status === 200) return numberIn(subject, answer)
      if (endingOf(answer.status) === 'strange') {
        tally.violation(
          `a request with an Idempotency-Key was answered ${answer.status}: ${answer.body}`,
        )
      }
      if (performance.now() > this.#patience) return undefined
      await sleep(RETRY_MS)
    }
  }

  async #read(prng: Prng): Promise<void> {
    const { subject, tally } = this.#options
    const begun = tally.beginRead()
    const answer = await this.#ask(prng, subject.count('?consistent'))
    if (answer.status === 200) tally.read(begun, numberIn(subject, answer))
    else if (endingOf(answer.status) === 'strange' && !this.#mayFail(answer)) {
      tally.violation(`a consistent read was answered ${answer.status}: ${answer.body}`)
    }
  }

  /**
   * Reads from a failed disk must be answered with an error. So must a read of a state machine whose agent was killed while
   * it had the read: the gateway cannot know that the read was not the cause.
   */
  #mayFail({ status, body }: Answer): boolean {
    return status === 500 && (this.#options.disksFail || body.includes(READ_LOST))
  }

  async #ask(prng: Prng, ask: Ask): Promise<Answer> {
    const { tally, gateways } = this.#options
    const urls = gateways()
    const answer = await this.#client(urls[prng.between(0, urls.length)] ?? '').ask(ask)
    tally.statuses.set(answer.status, (tally.statuses.get(answer.status) ?? 0) + 1)
    return answer
  }

  /**
   * Requests do not share connections, because a request that failed with its connection must not
   * be sent again.
   */
  #client(url: string): Client {
    const known = this.#clients.get(url)
    if (known !== undefined) return known
    const made = new Client(url, { keepAlive: false, timeoutMs: TIMEOUT_MS })
    this.#clients.set(url, made)
    return made
  }
}

function numberIn(subject: Subject, answer: Answer): number | null {
  return answer.status === 200 ? subject.number(answer) : null
}
