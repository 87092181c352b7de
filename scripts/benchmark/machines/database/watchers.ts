/** What watchers cost. All of them use the leader's nginx. */

import type { IncomingMessage } from 'node:http'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { openRequest } from '../../../../agent/src/lib/os/http-request.ts'
import { until } from '../../../lib/until.ts'
import { median, thousands } from '../../figures.ts'
import type { Session } from '../../session.ts'
import { authorizationAt } from '../../tokens.ts'
import type { Part } from '../part.ts'
import { Accounts, DEPOSIT, PATH } from './accounts.ts'
import { inTurns, type Load, loadText, type Options, Rows } from './rows.ts'

const OPENED_AT_ONCE = 50

/** Streams of the query `group`. */
class Watchers {
  readonly #accounts: Accounts
  readonly #streams: IncomingMessage[] = []
  readonly #unaware = new Set<IncomingMessage>()
  #mark = 0
  #lastAwareMs = 0

  constructor(accounts: Accounts) {
    this.#accounts = accounts
  }

  /** Keeps so many streams of so many different queries open while `act` runs. */
  async during<Result>(
    count: number,
    queries: number,
    act: () => Promise<Result>,
  ): Promise<Result> {
    const { gatewayPort } = await this.#accounts.leader()
    let next = 0
    const opener = async (): Promise<void> => {
      while (next < count) await this.#open(gatewayPort, 1 + (next++ % queries))
    }
    try {
      await Promise.all(Array.from({ length: OPENED_AT_ONCE }, opener))
      const result = await act()
      if (this.#streams.some(({ destroyed }) => destroyed)) throw new Error('a stream has ended')
      return result
    } finally {
      for (const stream of this.#streams.splice(0)) stream.destroy()
    }
  }

  /** From sending a command until the last watcher has its result. */
  async delayMs(): Promise<number> {
    const mark = ++this.#mark
    for (const stream of this.#streams) this.#unaware.add(stream)
    const sentMs = await this.#accounts.command('mark', { mark })
    await until('each watcher has the change', () => this.#unaware.size === 0)
    return this.#lastAwareMs - sentMs
  }

  async #open(port: number, first: number): Promise<void> {
    const request = {
      method: 'GET',
      path: `${PATH}/group?first=${first}`,
      headers: { Accept: 'text/event-stream', ...authorizationAt(port) },
    }
    const stream = await openRequest({ ...request, host: '127.0.0.1', port, timeoutMs: null })
    this.#streams.push(stream)
    if (stream.statusCode !== 200)
      throw new Error(`watcher ${this.#streams.length} got status ${stream.statusCode}`)
    createInterface(stream)
      .on('error', () => stream.destroy())
      .on('line', line => {
        if (line.includes(`"mark":${this.#mark},`) && this.#unaware.delete(stream))
          this.#lastAwareMs = performance.now()
      })
  }
}

export async function measureWatchers(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const accounts = await Accounts.startSmall(session, options)
  const watchers = new Watchers(accounts)
  const alone = accounts.load({ post: DEPOSIT })
  const delaysMs = { same: [] as number[], own: [] as number[] }
  const watched =
    (queries: number, delays: number[]): Load =>
    seconds =>
      watchers.during(options.watchers, queries, async () => {
        const delay = sleep((seconds * 1_000) / 3).then(() => watchers.delayMs())
        const [result, delayMs] = await Promise.all([alone(seconds), delay])
        delays.push(delayMs)
        return result
      })
  const rates = await inTurns(options, {
    alone,
    same: watched(1, delaysMs.same),
    own: watched(options.watchers, delaysMs.own),
  })
  const count = thousands(options.watchers)
  for (const [name, queries] of [
    ['same', 'one query'],
    ['own', `${count} queries`],
  ] as const) {
    rows.addRatio(
      `commands/s beside ${count} watchers of ${queries}, against none`,
      rates[name],
      rates.alone,
      0.7,
    )
    rows.add('delay to the last of them, ms', [
      thousands(median(delaysMs[name].slice(-options.repetitions))),
    ])
  }
  return { ...rows.report(), method: loadText(options) }
}
