/**
 * Sends the requests of `raft-nginx join-token` and `init` to the leader: list, record or revoke
 * join tokens. The command runs as root on a voter, and authenticates with that node's certificate
 * on the agents' encrypted port. `token-routes.ts` is the leader's side.
 */
import { CommandError, EXIT, failure, unsettled } from '../../../cli/command-error.ts'
import { localAddress, sendAsNode } from '../../../cli/local-agent.ts'
import { pollUntil } from '../../../lib/os/wait.ts'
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

/** @param retryForMs how long to retry; with 0, each member is asked once */
export async function fetchTokenList(config: Config, retryForMs: number): Promise<TokenList> {
  return tokenList.parse(JSON.parse(await askLeader(config, retryForMs, null)))
}

/** Records a new token, or revokes one. */
export async function recordToken(
  config: Config,
  retryForMs: number,
  entry: TokenEntry,
  notes: HistoryHeaders = {},
): Promise<void> {
  await askLeader(config, retryForMs, entry, notes)
}

/**
 * Posts the entry, or fetches the list if there is none. Both requests can be repeated.
 * @throws CommandError, with exit status 3 if no leader has decided in time
 */
async function askLeader(
  config: Config,
  timeoutMs: number,
  entry: TokenEntry | null,
  headers: HistoryHeaders = {},
): Promise<string> {
  const send = sendAsNode(config)
  if (send === null) throw failure('cannot read the key of this node: run this as root, on a voter')

  // All known members are tried in turn, so the command works even if the agent of this host is down.
  const addresses = [localAddress(config.server.listen), ...(await knownAddresses(config))]
  const [method, body] = entry ? ['POST', JSON.stringify(entry)] : ['GET', '']
  let problem = ''
  const askAll = async (): Promise<AgentResponse | null> => {
    for (const address of addresses) {
      const request = {
        method,
        path: JOIN_TOKENS_PATH,
        headers,
        signal: AbortSignal.timeout(ATTEMPT_MS),
      }
      const response = await send({ address }, request, body).catch(messageOf)
      if (typeof response === 'string') problem = response
      // The status 421 means that the node is not the leader.
      else if (response.status !== 421 && response.status < 500) return response
      else problem = problemDetail(response.body)
    }
    return null
  }

  const response = await pollUntil(askAll, { timeoutMs, pollMs: RETRY_MS })
  if (response === null) {
    const advice = `Check with "raft-nginx status" that the cluster has a leader, and that ${config.nodeId} is a voter`
    throw unsettled(`no leader has answered (${problem}). ${advice}`)
  }
  if (response.status === 200) return response.body
  const code = String(parsedOrNull(() => JSON.parse(response.body).code) ?? '')
  throw new CommandError(EXIT.failed, problemDetail(response.body), { ...response, code })
}
