/**
 * Sends the requests of `raft-nginx pool register` (membership.ts), which runs as long as its
 * backend and must outlast the failure of an agent. All requests go to one agent until a request
 * fails, and then to the next agent in the list.
 */
import { type Client, jsonRequest, parseBody } from '../../../cli/client.ts'
import { type Endpoint, mayCarryToken, parseEndpoint } from '../../../cli/endpoint.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

const LOOPBACK = /^(?:127\.|::1$|localhost$)/

export class FailoverClient {
  readonly #client: Client
  #endpoints: readonly Endpoint[]
  /** The position of the current agent in `#endpoints`, modulo their number. */
  #position = 0

  constructor(client: Client) {
    this.#client = client
    this.#endpoints = client.endpoints
  }

  get count(): number {
    return this.#endpoints.length
  }

  /**
   * Posts to the current agent, without a retry. After a failure, the next call goes to the next
   * agent.
   * @throws CommandError
   */
  async post<Reply>(path: string, body: object, timeoutMs: number): Promise<Reply> {
    // `repeatable` says that the request does no harm if it arrives twice.
    const request = { ...jsonRequest('POST', path, body), repeatable: true }
    try {
      return parseBody(await this.#currentClient(timeoutMs).expect(request))
    } catch (error) {
      this.#position++
      throw error
    }
  }

  /**
   * Asks the current agent for the cluster's members, and adds their addresses to the list of
   * agents. Never rejects.
   *
   * The token must not be sent over a connection that is less secure than the one the user chose.
   * So no address is added if the user gave a TLS endpoint or a unix socket. A user who gave only
   * loopback addresses gets only loopback addresses.
   */
  async addClusterMembers(timeoutMs: number): Promise<void> {
    const { endpoints: given, token } = this.#client
    // `secure` means TLS. The `connectTo` of a unix socket has no `host`.
    if (given.some(({ secure, connectTo }) => secure || !('host' in connectTo))) return

    const response = await this.#currentClient(timeoutMs)
      .get<{ members: { address: string }[] }>('/v1/cluster/members')
      .catch(() => null)

    const others = (response?.members ?? [])
      .flatMap(({ address }) => parsedOrNull(() => parseEndpoint(address, token)) ?? [])
      .filter(other => isLoopback(other) === given.every(isLoopback) && mayCarryToken(given, other))

    // Duplicates are dropped, and the current agent keeps its position.
    const all = [...this.#endpoints, ...others]
    const current = this.#position % this.count
    this.#endpoints = [
      ...new Map(all.map(endpoint => [JSON.stringify(endpoint.connectTo), endpoint])).values(),
    ]
    this.#position = current
  }

  #currentClient(timeoutMs: number): Client {
    const endpoint = this.#endpoints[this.#position % this.count] as Endpoint
    return this.#client.with({ endpoints: [endpoint], timeoutMs })
  }
}

function isLoopback({ connectTo }: Endpoint): boolean {
  return 'host' in connectTo && LOOPBACK.test(connectTo.host)
}
