import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { Call } from './fleet.ts'

/** Longer than every time limit of the stores. */
const ANSWER_MS = 20_000

/**
 * Sends a request on a connection of its own. A reloading nginx closes the idle connections of its clients, whatever it
 * serves, and that race is not what is measured.
 * @throws Error unless the status is 200
 */
export async function send(
  port: number,
  { body, ...call }: Call,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request({ ...call, host: '127.0.0.1', port, agent: false, signal }, resolve)
      .on('error', reject)
      .end(body)
  })
  if (response.statusCode === 200) return response
  const problem = await text(response)
  const reason = /"(?:code|message)": ?"([^",]+)|<title>\d+ ([^<]+)/.exec(problem)
  throw new Error(
    `${response.statusCode} ${(reason?.[1] ?? reason?.[2] ?? problem).trim().slice(0, 60)}`,
  )
}

/** The load balancer before the gateways. It repeats no request. */
export class Balancer {
  readonly #ports: readonly number[]
  readonly #running = new Map<Promise<unknown>, number>()
  #drained: number | null = null

  constructor(ports: readonly number[]) {
    this.#ports = ports
  }

  /** The port of this client's gateway, or of the next one while that is drained. */
  portOf(client: number): number {
    const port = this.#ports[client % this.#ports.length] as number
    return port === this.#drained ? this.portOf(client + 1) : port
  }

  /** @throws Error unless the status is 200 */
  ask(client: number, call: Call): Promise<{ readonly body: string; readonly index: string }> {
    const port = this.portOf(client)
    const answer = send(port, call, AbortSignal.timeout(ANSWER_MS)).then(async response => ({
      body: await text(response),
      index: String(response.headers['x-consul-index']),
    }))
    this.#running.set(answer, port)
    return answer.finally(() => this.#running.delete(answer))
  }

  /** Sends nothing to this gateway during `work`, which begins when its requests are answered. */
  async without(port: number, work: () => Promise<void>): Promise<void> {
    this.#drained = port
    await Promise.allSettled(
      [...this.#running].flatMap(([answer, at]) => (at === port ? [answer] : [])),
    )
    await work()
    this.#drained = null
  }
}
