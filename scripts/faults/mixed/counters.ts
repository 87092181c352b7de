/**
 * Counters that are incremented by read and compare-and-set. Each attempt has an Idempotency-Key
 * and is repeated until it is answered; it must count once.
 */

import { Client, type ClientContext, rowsOf, textIn } from './clients.ts'

const CLIENTS = 3
const PAUSE_MS = 150
const KEYS: readonly string[] = ['count/a', 'count/b']
/** Time limit for the last answers after the run is over. */
const PATIENCE_MS = 60_000

export class Counters {
  static readonly keys = KEYS
  readonly #context: ClientContext
  /** numbers of increments by counter: answered with `true`, and without a response */
  readonly #sums = new Map(KEYS.map(key => [key, { acknowledged: 0, unknown: 0 }]))

  constructor(context: ClientContext) {
    this.#context = context
  }

  start(): Promise<void>[] {
    return Array.from({ length: CLIENTS }, (_, at) => {
      const client = new Client(this.#context, `counter${at}`, PAUSE_MS)
      return client.repeat(() => this.#increment(client))
    })
  }

  /** @param show returns the final value of a key on the node */
  check(node: string, show: (key: string) => string | null): void {
    for (const [key, { acknowledged, unknown }] of this.#sums) {
      const count = Number(show(key) ?? '0')
      if (count >= acknowledged && count <= acknowledged + unknown) continue
      const counted = `${acknowledged} acknowledged and ${unknown} unknown`
      this.#context.ledger.violation(`${node} has ${key} = ${count}, with ${counted}`)
    }
  }

  async #increment(client: Client): Promise<void> {
    const { ledger } = client
    const key = client.chance.oneOf(KEYS)
    const seen = await client.read(`/v1/kv/${key}`)
    if (seen.conclusion !== 'sure') return
    const [row] = rowsOf(seen)
    const [expected, index] = row ? [textIn(row), row.ModifyIndex] : [null, 0]
    const value = String(Number(expected ?? '0') + 1)
    const cells = [{ value: expected, index: row ? index : null }]
    const { called, returned } = seen
    ledger.operations.push({
      action: { kind: 'get', keys: [key] },
      called,
      returned,
      answer: { kind: 'seen', cells },
    })
    const begun = performance.now()
    const path = `/v1/kv/${key}?cas=${index}`
    const reply = await client.once({ method: 'PUT', path, body: value }, PATIENCE_MS)
    const sum = this.#sums.get(key)
    const action = { kind: 'compare-and-set', key, expected, value } as const
    if (reply === null) {
      if (sum !== undefined) sum.unknown += 1
      ledger.operations.push({ action, called: begun, returned: null, answer: null })
      ledger.violation(`a request with an Idempotency-Key got no response: ${path}`)
      return
    }
    const done = reply.body.trim() === 'true'
    if (done && sum !== undefined) sum.acknowledged += 1
    // The repeated answer need not contain the index of the first one.
    const answer = done
      ? ({ kind: 'written', index: null } as const)
      : ({ kind: 'mismatch' } as const)
    ledger.operations.push({ action, called: begun, returned: reply.returned, answer })
  }
}
