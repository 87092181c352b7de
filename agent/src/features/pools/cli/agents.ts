/**
 * The agents that a long-running command talks to. The command uses one agent until that agent
 * fails.
 */
import { type Client, jsonRequest, parseBody } from '../../../cli/client.ts'
import { type Endpoint, parseEndpoint } from '../../../cli/endpoint.ts'
import { parsedOrNull } from '../../../lib/parsed-or-null.ts'

const LOOPBACK = /^(?:127\.|::1$|localhost$)/

export class Agents {
  readonly #client: Client
  #endpoints: readonly Endpoint[]
  #turn = 0

  constructor(client: Client) {
    this.#client = client
    this.#endpoints = client.endpoints
  }

  get count(): number {
    return this.#endpoints.length
  }

  /**
   * Makes one attempt. After a failure, the next call goes to another agent.
   * @throws CommandError
   */
  async post<Reply>(path: string, body: object, timeoutMs: number): Promise<Reply> {
    const request = { ...jsonRequest('POST', path, body), repeatable: true }
    try {
      return parseBody(await this.#current(timeoutMs).expect(request))
    } catch (error) {
      this.#turn++
      throw error
    }
  }

  /**
   * Adds the other members, so that a registration survives the failure of the agent that was
   * given. The token is sent only over connections that are as safe as the given endpoints. Never
   * rejects.
   */
  async learn(timeoutMs: number): Promise<void> {
    const { endpoints: given, token } = this.#client
    if (given.some(({ secure, connectTo }) => secure || !('host' in connectTo))) return
    const list = await this.#current(timeoutMs)
      .get<{ members: { address: string }[] }>('/v1/cluster/members')
      .catch(() => null)
    const others = (list?.members ?? [])
      .flatMap(({ address }) => parsedOrNull(() => parseEndpoint(address, token)) ?? [])
      .filter(other => isLoopback(other) === given.every(isLoopback))
    const all = [...this.#endpoints, ...others]
    const current = this.#turn % this.count
    this.#endpoints = [...new Map(all.map(each => [JSON.stringify(each.connectTo), each])).values()]
    this.#turn = current
  }

  #current(timeoutMs: number): Client {
    const endpoint = this.#endpoints[this.#turn % this.count] as Endpoint
    return this.#client.with({ endpoints: [endpoint], timeoutMs })
  }
}

function isLoopback({ connectTo }: Endpoint): boolean {
  return 'host' in connectTo && LOOPBACK.test(connectTo.host)
}
