/** Five careless visitors of a site, and a backlog of timers. Each one fails unless it has really burdened the state machine. */

import { randomUUID } from 'node:crypto'
import { Agent, type IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  type HttpRequest,
  openRequest,
  type RequestFailed,
  sendRequest,
} from '../../../../agent/src/lib/os/http-request.ts'
import { timeOf } from '../../client.ts'
import { loopback } from '../../load/job.ts'
import { SLOW_MS } from '../deployed/accounts-sql.ts'
import { SITE } from './accounts.ts'

const PATIENCE_MS = 60_000
const SEARCHES = { FOR_MS: 5_000, EVERY_MS: 20, HANG_UP_MS: 150 }
const WATCHERS = { COUNT: 7_500, AT_ONCE: 50, ACCEPTED_MIN: 500 }
const TIMERS = 300

/** A visitor with an address that no other client has. */
export class Visitor {
  readonly #agent = new Agent({ localAddress: '127.0.2.1' })
  readonly #port: number

  constructor(port: number) {
    this.#port = port
  }

  /** @param args makes it a command, with a new `Idempotency-Key` */
  async ask(path: string, args?: object, timeoutMs = PATIENCE_MS): Promise<Answer> {
    const request = this.#request(path, { 'Idempotency-Key': randomUUID() })
    const post = args && { method: 'POST', body: JSON.stringify(args) }
    return sendRequest({ ...request, ...post, timeoutMs, bytesMax: 2 ** 20 }).then(
      ({ status, body }) => ({ status, text: body.toString() }),
      ({ isLate, message }: RequestFailed) => ({
        status: isLate ? 'left' : 'closed',
        text: message,
      }),
    )
  }

  /** @returns null if it is refused */
  async watch(path: string): Promise<IncomingMessage | null> {
    const request = this.#request(path, { Accept: 'text/event-stream' })
    const stream = await openRequest(request).catch(() => null)
    stream?.on('error', () => stream.destroy()).resume()
    return stream?.statusCode === 200 ? stream : null
  }

  /** Closes all of its connections. */
  leave(): void {
    this.#agent.destroy()
  }

  #request(path: string, headers: Record<string, string>): HttpRequest {
    const target = { ...loopback(this.#port), agent: this.#agent, timeoutMs: null }
    return { ...target, path, headers: { Host: SITE, ...headers } }
  }
}

interface Answer {
  readonly status: number | 'left' | 'closed'
  readonly text: string
}

/**
 * @param measure runs the load of the other clients, which takes `ms`
 * @returns what it has done, for the report
 */
export type Disturbance = (
  visitor: Visitor,
  ms: number,
  measure: () => Promise<void>,
) => Promise<string>

function verified(holds: boolean, evidence: string): string {
  if (!holds) throw new Error(`it has not burdened the machine as planned: ${evidence}`)
  return evidence
}

/** Starts so many requests evenly over `ms`, without waiting for their answers. */
function spread(
  count: number,
  ms: number,
  ask: (at: number) => Promise<Answer>,
): Promise<Answer>[] {
  return Array.from({ length: count }, (_, at) => sleep((at * ms) / count).then(() => ask(at)))
}

const slowReports: Disturbance = async (visitor, ms, measure) => {
  const reports = spread(Math.ceil(ms / 1_000), ms, () => visitor.ask('/report'))
  await Promise.all([measure(), reports[0]])
  visitor.leave()
  const ended = (await Promise.all(reports)).filter(({ status }) => status === 500).length
  return verified(ended > 0, `${ended} of ${reports.length} reached the time limit`)
}

const abandonedSearches: Disturbance = async (visitor, ms, measure) => {
  const oneMs = await timeOf(() => visitor.ask('/search'))
  const forMs = Math.min(ms, SEARCHES.FOR_MS)
  const searches = spread(Math.ceil(forMs / SEARCHES.EVERY_MS), forMs, at =>
    visitor.ask(`/search?q=${at}`, undefined, SEARCHES.HANG_UP_MS),
  )
  await measure()
  const left = (await Promise.all(searches)).filter(({ status }) => status === 'left').length
  const evidence = `one took ${Math.round(oneMs)} ms, and ${left} of ${searches.length} were abandoned`
  return verified(oneMs >= SLOW_MS && left > searches.length / 2, evidence)
}

/** Commands whose answers quote their argument. Each waits for the one before, and for its share of the time. */
function longAnswers(path: string, count: number, bytes: number, status: number): Disturbance {
  const args = { text: 'x'.repeat(bytes) }
  return async (visitor, ms, measure) => {
    let long = 0
    const sendAll = async (): Promise<void> => {
      for (let at = 0; at < count; at++) {
        const [answer] = await Promise.all([visitor.ask(path, args), sleep(ms / count)])
        if (answer.status === status && answer.text.length > bytes) long++
      }
    }
    const [inTime] = await Promise.all([measure().then(() => long), sendAll()])
    const evidence = `${long} of ${count} got ${status} with ${bytes / 1_000} kB, ${inTime} of them in the measured time`
    return verified(long === count && inTime > 0, evidence)
  }
}

const openWatchers: Disturbance = async (visitor, _, measure) => {
  const streams: (IncomingMessage | null)[] = []
  while (streams.length < WATCHERS.COUNT) {
    const opening = Array.from({ length: WATCHERS.AT_ONCE }, () => visitor.watch('/marked'))
    streams.push(...(await Promise.all(opening)))
  }
  await measure()
  const open = streams.filter(stream => stream?.destroyed === false).length
  return verified(open >= WATCHERS.ACCEPTED_MIN, `${open} of ${streams.length} stayed open`)
}

const dueTimers: Disturbance = async (visitor, _, measure) => {
  const resultOf = async (path: string, args: object): Promise<unknown> => {
    const { status, text } = await visitor.ask(path, args)
    verified(status === 200, `${path} got ${status}`)
    return JSON.parse(text)
  }
  const ids = await resultOf('/startChores', { count: TIMERS })
  await measure()
  const ran = Number(await resultOf('/stopChores', { ids }))
  return verified(ran > 0 && ran < TIMERS, `${ran} ran, and the others were still due`)
}

export const DISTURBANCES: Readonly<Record<string, Disturbance>> = {
  'a report a second with endless SQL': slowReports,
  'abandoned searches of 0.2 s': abandonedSearches,
  'commands with long results': longAnswers('/echo', 130, 400_000, 200),
  'rejected commands': longAnswers('/refuse', 300, 60_000, 404),
  'watchers that are never closed': openWatchers,
  [`${TIMERS} due timers of 0.2 s`]: dueTimers,
}
