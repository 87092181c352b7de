/** Writers that continue during faults and remember which writes were acknowledged. */

import { setTimeout as sleep } from 'node:timers/promises'
import { type Answer, Client } from './client.ts'

/** Pause after a rejected write. Immediate repetitions would slow down an election. */
const PAUSE_MS = 20

export interface FailedWrite extends Pick<Answer, 'status' | 'body' | 'ms'> {
  /** as `Date.now()`, for comparison with the logs */
  readonly sentAt: number
}

export interface Load {
  /** key and value of each write that was answered with 200 */
  readonly acknowledged: ReadonlyMap<string, string>
  /** keys of writes that were answered with 503; they must never appear */
  readonly refused: ReadonlySet<string>
  /** number of answers by status; 0 means no response */
  readonly statuses: ReadonlyMap<number, number>
  /** the writes that were not answered with 200 */
  readonly failures: readonly FailedWrite[]
  /** time of the first 200 answer to a write that was sent after `since`, or null */
  firstAcknowledgedAfter(since: number): number | null
  stop(): Promise<void>
}

export interface LoadOptions {
  readonly urls: readonly string[]
  readonly writersPerUrl: number
  readonly prefix: string
  /** Each writer awaits this after an acknowledged write. See `pace` in ../tier.ts. */
  readonly pace?: () => Promise<void>
}

export function startLoad({ urls, writersPerUrl, prefix, pace }: LoadOptions): Load {
  const acknowledged = new Map<string, string>()
  const refused = new Set<string>()
  const statuses = new Map<number, number>()
  const failures: FailedWrite[] = []
  const times: { readonly begun: number; readonly answered: number }[] = []
  const state = { stopped: false }

  const note = (key: string, value: string, { status, body, ms }: Answer) => {
    const now = performance.now()
    statuses.set(status, (statuses.get(status) ?? 0) + 1)
    if (status === 503) refused.add(key)
    if (status === 200) {
      acknowledged.set(key, value)
      times.push({ begun: now - ms, answered: now })
    } else failures.push({ status, body, ms, sentAt: Date.now() - ms })
  }
  const writer = async (url: string, name: string) => {
    const client = new Client(url)
    for (let count = 0; !state.stopped; count++) {
      const key = `${prefix}-${name}-${count}`
      const value = `value of ${key}`
      const answer = await client.write({ [key]: value })
      note(key, value, answer)
      await (answer.status === 200 ? pace?.() : sleep(PAUSE_MS))
    }
    client.close()
  }
  const writers = urls.flatMap((url, at) =>
    Array.from({ length: writersPerUrl }, (_, number) => writer(url, `${at}.${number}`)),
  )
  return {
    acknowledged,
    refused,
    statuses,
    failures,
    firstAcknowledgedAfter: since => {
      const after = times.filter(({ begun }) => begun >= since)
      return after.length === 0 ? null : Math.min(...after.map(({ answered }) => answered))
    },
    stop: async () => {
      state.stopped = true
      await Promise.all(writers)
    },
  }
}

/** For example `200: 1234, 503: 5`. */
export function statusesText({ statuses }: Load): string {
  return [...statuses].map(([status, count]) => `${status}: ${count}`).join(', ')
}
