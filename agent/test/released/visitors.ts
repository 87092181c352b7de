/** Visitors who keep coming to the sites of some gateways, and note each response that is not the expected one. */

import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { TLSSocket } from 'node:tls'
import { messageOf } from '../../src/lib/pure/error-message.ts'
import type { Served, Visit } from '../sites/site/served.ts'
import { sized } from '../tier.ts'

export interface Expectation {
  readonly url: string
  readonly visit?: Visit
  readonly status: number
  readonly headers?: Readonly<Record<string, string>>
}

/** Leaves the cores to the cluster. */
const PAUSE_MS = sized(150, 40)

export class Visitors {
  readonly failures: string[] = []
  /** what is happening, for the text of a failure */
  phase = 'before the upgrade'
  readonly #expectations: readonly Expectation[]
  readonly #rounds = new Map<Served, number>()
  readonly #loops: readonly Promise<void>[]
  #isStopped = false

  constructor(gateways: readonly Served[], expectations: readonly Expectation[]) {
    this.#expectations = expectations
    this.#loops = gateways.map(gateway => this.#keepVisiting(gateway))
  }

  /** How often the slowest gateway has had all visits. */
  get rounds(): number {
    return Math.min(...this.#rounds.values())
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all(this.#loops)
  }

  async #keepVisiting(gateway: Served): Promise<void> {
    for (let round = 0; !this.#isStopped; round++) {
      this.#rounds.set(gateway, round)
      for (const expectation of this.#expectations) {
        const sentAt = Date.now()
        const fault = await faultOf(gateway, expectation)
        if (fault !== null) {
          const when = `${new Date(sentAt).toISOString()} + ${Date.now() - sentAt} ms, ${this.phase}`
          this.failures.push(`${when}: ${expectation.url} at ${gateway.node.id}: ${fault}`)
        }
        await sleep(PAUSE_MS)
      }
    }
  }
}

/** Sends the request once, on a new connection. @returns null if the response is the expected one */
export async function faultOf(
  gateway: Served,
  { url, visit, status, headers = {} }: Expectation,
): Promise<string | null> {
  try {
    const [response]: IncomingMessage[] = await once(gateway.open(url, visit).end(), 'response')
    if (response === undefined) return 'no response'
    const { socket } = response
    const hasCertificate =
      !(socket instanceof TLSSocket) ||
      socket.getPeerX509Certificate()?.checkHost(new URL(url).hostname) !== undefined
    await buffer(response)
    if (!hasCertificate) return 'the certificate of another name'
    if (response.statusCode !== status) return `status ${response.statusCode}`
    const wrong = Object.keys(headers).find(name => response.headers[name] !== headers[name])
    return wrong === undefined ? null : `${wrong}: ${response.headers[wrong]}`
  } catch (error) {
    return messageOf(error)
  }
}
