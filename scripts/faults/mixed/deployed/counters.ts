/**
 * The clients of a deployed state machine with counters (machines/). They increment with and without an Idempotency-Key, repeat
 * old requests, read consistently, and send half-done commands: those increment, and then throw or loop.
 */

import type { Operation } from '../../../../agent/test/raft/simulation/model.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import type { Reply, Request } from '../caller.ts'
import { Client, type ClientContext } from '../clients.ts'
import { checkLinearizable } from '../final.ts'
import { type Fate, miscounted, type Sent } from './increments.ts'
import type { Counters, Ending, Increment } from './machines/counters.ts'

export const ENGINE_PATH = '/fsm/counters'

const CLIENTS = 4
const PAUSE_MS = 100
/** Each half-done command costs the leader a rebuild, and each loop a second. */
const HALF_DONE = { PAUSE_MS: 500, LOOP_SHARE: 0.06 }
const PADDING = { TEXT: 'x'.repeat(16 * 1024), SHARE: 0.3 }
/** Limits after which the clients go on with a new counter. Too many unknown results would make the check slow. */
const OPERATIONS_MAX = 300
const UNKNOWN_MAX = 8
/** So many of the last requests with an Idempotency-Key may be repeated. */
const REPEATED_MAX = 100
/** Time limit for the last answers after the run is over. */
const PATIENCE_MS = 60_000

interface Counter {
  readonly name: string
  readonly operations: Operation[]
  unknown: number
  /** An increment of it `mayRepeat`, so no order needs to explain its counts. */
  isExcused: boolean
}

/** An acknowledged request with an Idempotency-Key. */
interface Repeatable {
  readonly counter: Counter
  readonly sent: Sent
  readonly request: Request
  readonly reply: Reply
}

export interface CounterFigures extends Readonly<Record<Fate, number>> {
  /** requests that were sent again after their response */
  readonly repeated: number
  /** correct commands that got 500, as when a pause makes them reach the time limit */
  readonly blamed: number
}

export class DeployedCounters {
  readonly #context: ClientContext
  readonly #clockLeapt: (since: number) => boolean
  readonly #counters: Counter[] = []
  readonly #sent: Sent[] = []
  #repeatable: Repeatable[] = []
  #repeated = 0
  #blamed = 0

  /** @param clockLeapt whether a clock was a day ahead since this time */
  constructor(context: ClientContext, clockLeapt: (since: number) => boolean) {
    this.#context = context
    this.#clockLeapt = clockLeapt
  }

  start(): Promise<void>[] {
    const correct = Array.from({ length: CLIENTS }, (_, at) => {
      const client = new Client(this.#context, `deployed${at}`, PAUSE_MS)
      return client.repeat(() => this.#act(client))
    })
    const careless = new Client(this.#context, 'careless', HALF_DONE.PAUSE_MS)
    return [...correct, careless.repeat(() => this.#sendHalfDone(careless))]
  }

  get figures(): CounterFigures {
    const fates = { acknowledged: 0, refused: 0, 'half-done': 0, unknown: 0 }
    for (const { fate } of this.#sent) fates[fate]++
    return { ...fates, repeated: this.#repeated, blamed: this.#blamed }
  }

  /** @param shown the counters of each node at the end */
  check(shown: ReadonlyMap<NodePlace, Counters>): void {
    const { ledger } = this.#context
    const called = performance.now()
    for (const [{ id }, counters] of shown) {
      for (const text of miscounted(this.#sent, [...counters.values()].flat()))
        ledger.violation(`${id} has ${text}`)
      for (const { name, operations } of this.#counters)
        operations.push(readOf(name, counters.get(name)?.length ?? 0, called, called + 1))
    }
    for (const { operations, isExcused } of this.#counters)
      if (!isExcused) checkLinearizable(ledger, operations)
  }

  #act(client: Client): Promise<void> {
    const kind = client.chance.within(0, 99)
    if (kind < 35) return this.#increment(client)
    if (kind < 65) return this.#incrementWithKey(client)
    return kind < 72 ? this.#repeat(client) : this.#read(client)
  }

  async #increment(client: Client): Promise<void> {
    const { counter, id, request } = this.#prepare(client, 'return')
    const reply = await client.write(request)
    if (reply.status === 500) this.#blamed++
    if (reply.conclusion === 'refused') this.#sent.push({ id, fate: 'refused', mayRepeat: false })
    else this.#note(counter, id, reply.called, this.#isSuccess(request, reply) ? reply : null)
  }

  async #incrementWithKey(client: Client): Promise<void> {
    const { counter, id, request: plain } = this.#prepare(client, 'return')
    const request = { ...plain, headers: { 'Idempotency-Key': id } }
    const called = performance.now()
    const reply = await this.#untilAnswered(client, request)
    const sent = this.#note(counter, id, called, reply)
    if (this.#excuses({ counter, sent }, called) || reply === null) return
    const repeatable = { counter, sent, request, reply }
    this.#repeatable = [...this.#repeatable, repeatable].slice(-REPEATED_MAX)
  }

  /** Its first response may be from before a rebuild, a deployment or an election. */
  async #repeat(client: Client): Promise<void> {
    if (this.#repeatable.length === 0) return
    const earlier = client.chance.oneOf(this.#repeatable)
    const again = await this.#untilAnswered(client, earlier.request)
    this.#repeated++
    const { called, body } = earlier.reply
    if (this.#excuses(earlier, called) || again === null || again.body === body) return
    const results = `${body}, and with the same Idempotency-Key ${again.body}`
    client.ledger.violation(`the increment ${earlier.sent.id} returned ${results}`)
  }

  async #read(client: Client): Promise<void> {
    const { name, operations } = this.#current()
    const path = `${ENGINE_PATH}/count?counter=${name}&consistent`
    const reply = await client.read(path)
    if (this.#isSuccess({ path }, reply))
      operations.push(readOf(name, Number(reply.body), reply.called, reply.returned))
  }

  async #sendHalfDone(client: Client): Promise<void> {
    const { chance, ledger } = client
    const ending = chance.happens(HALF_DONE.LOOP_SHARE) ? 'loop' : 'throw'
    const { id, request } = this.#prepare(client, ending)
    const headers = chance.happens(0.5) ? { 'Idempotency-Key': id } : {}
    const { conclusion, status } = await client.write({ ...request, headers })
    this.#sent.push({ id, fate: 'half-done', mayRepeat: false })
    if (conclusion === 'sure') ledger.violation(`the half-done increment ${id} got ${status}`)
  }

  #prepare(client: Client, ending: Ending): { counter: Counter; id: string; request: Request } {
    const counter = this.#current()
    const id = client.unique()
    const padding = client.chance.happens(PADDING.SHARE) ? PADDING.TEXT : ''
    const body = JSON.stringify({ counter: counter.name, id, ending, padding } satisfies Increment)
    return { counter, id, request: { method: 'POST', path: `${ENGINE_PATH}/increment`, body } }
  }

  /** @returns null if it has failed, which is reported */
  async #untilAnswered(client: Client, request: Request): Promise<Reply | null> {
    const reply = await client.once(request, PATIENCE_MS)
    if (reply !== null) return this.#isSuccess(request, reply) ? reply : null
    client.ledger.violation(`a request with an Idempotency-Key got no response: ${request.path}`)
    return null
  }

  /** The state machine rejects nothing, and is never removed, so any other sure response is reported. */
  #isSuccess({ path }: Request, { conclusion, status, body }: Reply): boolean {
    if (conclusion === 'sure' && status !== 200)
      this.#context.ledger.violation(`${path} was answered ${status}: ${body.slice(0, 200)}`)
    return conclusion === 'sure' && status === 200
  }

  /** @param reply null: the outcome is unknown */
  #note(counter: Counter, id: string, called: number, reply: Reply | null): Sent {
    const action = { kind: 'add', key: counter.name, amount: 1 } as const
    // The commands of a batch share their index, so it says nothing about their order.
    const answer = reply && ({ kind: 'sum', value: Number(reply.body), index: null } as const)
    counter.operations.push({ action, called, returned: reply?.returned ?? null, answer })
    if (reply === null) counter.unknown++
    const sent: Sent = { id, fate: reply === null ? 'unknown' : 'acknowledged', mayRepeat: false }
    this.#sent.push(sent)
    return sent
  }

  #excuses({ counter, sent }: Pick<Repeatable, 'counter' | 'sent'>, since: number): boolean {
    if (!this.#clockLeapt(since)) return false
    counter.isExcused = true
    sent.mayRepeat = true
    return true
  }

  #current(): Counter {
    const last = this.#counters.at(-1)
    if (last && last.operations.length < OPERATIONS_MAX && last.unknown < UNKNOWN_MAX) return last
    const name = `deployed-${this.#counters.length}`
    const next = { name, operations: [], unknown: 0, isExcused: false }
    this.#counters.push(next)
    return next
  }
}

function readOf(counter: string, count: number, called: number, returned: number): Operation {
  const cells = [{ value: count === 0 ? null : String(count), index: null }]
  return {
    action: { kind: 'get', keys: [counter] },
    called,
    returned,
    answer: { kind: 'seen', cells },
  }
}
