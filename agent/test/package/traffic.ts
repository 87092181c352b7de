/** A steady client at each gateway, which writes and then reads in every way. */

import { setTimeout as sleep } from 'node:timers/promises'
import { type Answer, type Ask, Client } from '../whole-cluster/client.ts'

const PAUSE_MS = 30

export interface Traffic {
  /** keys whose write was answered with 200; each has itself as its value */
  readonly acknowledged: readonly string[]
  /** failed requests and wrong answers */
  readonly errors: readonly string[]
  /** @returns a line about the number and duration of the requests */
  stop(): Promise<string>
}

export function startTraffic(urls: readonly string[]): Traffic {
  const acknowledged: string[] = []
  const errors: string[] = []
  const durations: number[] = []
  let isStopped = false

  async function visit(url: string, number: number): Promise<void> {
    const client = new Client(url)
    const expect = async (ask: Ask, body = ''): Promise<Answer> => {
      const answer = await client.ask(ask)
      durations.push(answer.ms)
      if (answer.status !== 200 || !answer.body.includes(body)) {
        errors.push(`${url}${ask.path}: ${answer.status} ${answer.body}`)
      }
      return answer
    }
    for (let round = 0; !isStopped; round++) {
      await sleep(PAUSE_MS)
      const key = `load-${number}-${round}`
      const pair = JSON.stringify({ [key]: key })
      const written = await expect({ method: 'POST', path: '/key', body: pair })
      if (written.status !== 200) continue
      acknowledged.push(key)
      const headers = { 'X-Raft-Min-Index': `${written.headers['x-raft-index']}` }
      await Promise.all([
        expect({ path: `/key/${key}`, headers }, pair),
        expect({ path: `/key/${key}?consistent` }, pair),
        expect({ path: `/key/${key}?stale` }),
        expect({ path: `/key/${key}` }),
      ])
    }
    client.close()
  }

  const clients = urls.map(visit)
  return {
    acknowledged,
    errors,
    stop: async () => {
      isStopped = true
      await Promise.all(clients)
      const longest = durations.reduce((a, b) => Math.max(a, b), 0)
      return `${durations.length} requests, the longest took ${Math.round(longest)} ms`
    },
  }
}
