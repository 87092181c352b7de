/**
 * Sends the requests of `raft-nginx join-token` and `init` to the leader: list, record or revoke
 * join tokens. The command runs as root on a voter, and authenticates with that node's certificate
 * on the agents' encrypted port. `token-routes.ts` is the leader's side.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import { localAddress, sendAsNode } from '../../../cli/local-agent.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type AgentResponse, problemDetail } from '../../../platform/agent-client.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { knownAddresses } from '../known-members.ts'
import { JOIN_TOKENS_PATH, type TokenEntry, type TokenList, tokenList } from '../messages.ts'

const ATTEMPT_MS = 5_000
const RETRY_MS = 200

/** Request headers that describe a change for the cluster's history (`raft-nginx log`). */
export type HistoryHeaders = Readonly<Record<string, string>>

export class LeaderLink {
  readonly #config: Config
  readonly #retryForMs: number

  /** @param retryForMs how long to retry; with 0, each member is asked once */
  constructor(config: Config, retryForMs: number) {
    this.#config = config
    this.#retryForMs = retryForMs
  }

  async list(): Promise<TokenList> {
    return tokenList.parse(JSON.parse(await this.#ask('GET', '')))
  }

  /** Records a new token, or revokes one. */
  async record(entry: TokenEntry, notes: HistoryHeaders = {}): Promise<void> {
    await this.#ask('POST', JSON.stringify(entry), notes)
  }

  /**
   * Sends a request to the leader. Every request can be repeated.
   * @throws CommandError, with exit status 3 if no leader has decided in time
   */
  async #ask(method: string, body: string, headers: HistoryHeaders = {}): Promise<string> {
    const config = this.#config
    const send = sendAsNode(config)
    if (send === null)
      throw failure('cannot read the key of this node: run this as root, on a voter')

    // All known members are tried in turn, so the command works even if the agent of this host is
    // down.
    const addresses = [localAddress(config.server.listen), ...(await knownAddresses(config))]
    const deadline = performance.now() + this.#retryForMs
    for (let problem = ''; ; await sleep(RETRY_MS)) {
      for (const address of addresses) {
        const signal = AbortSignal.timeout(ATTEMPT_MS)
        const request = { method, path: JOIN_TOKENS_PATH, headers, signal }
        // The result is a response, or the message of a connection error.
        const response = await send({ address }, request, body).catch(messageOf)
        if (typeof response !== 'string' && isFinal(response)) return bodyOrThrow(response)
        problem = typeof response === 'string' ? response : problemDetail(response.body)
      }

      if (performance.now() < deadline) continue
      const advice = `Check with "raft-nginx status" that the cluster has a leader, and that ${config.nodeId} is a voter`
      throw new CommandError(EXIT.unsettled, `no leader has answered (${problem}). ${advice}`, null)
    }
  }
}

/** Whether a response ends the retries. The status 421 means that the node is not the leader. */
function isFinal({ status }: AgentResponse): boolean {
  return status !== 421 && status < 500
}

function bodyOrThrow({ status, body }: AgentResponse): string {
  if (status === 200) return body
  const code = String(parsedOrNull(() => JSON.parse(body).code) ?? '')
  throw new CommandError(EXIT.failed, problemDetail(body), { status, code })
}
