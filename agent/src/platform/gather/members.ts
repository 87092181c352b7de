/** One HTTP request to one agent. For a question to gateways, use gather.ts. */

import { codeOf } from '../../lib/os/files.ts'
import { RequestFailed } from '../../lib/os/http-request.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { siteManagerAbsence, type WithSiteManagerState } from '../../types/site-manager-absence.ts'
import { isStatusWithheld, TOKEN_NEEDED_TEXT } from '../../types/token-advice.ts'
import {
  type AgentAddress,
  problemDetail,
  type SendToAgent,
  sendToOperatorPort,
} from '../agent-client.ts'

export interface AgentQuestion<Value> {
  /** Default: GET. */
  readonly method?: 'GET' | 'POST'
  readonly path: string
  readonly body?: unknown
  /** of the client that wants to know; only agents that do not authenticate each other need it */
  readonly token?: string | null
  readonly timeoutMs: number
  /** Checks the JSON of a response with status 200. */
  parse(json: unknown): Value
}

/** The message says why, for an operator. */
export class MemberFailed extends Error {
  override readonly name = 'MemberFailed'
  /** Null if no agent has responded. 404 usually means an older version. */
  readonly status: number | null
  /** The time limit has passed. */
  readonly isLate: boolean

  constructor(message: string, status: number | null = null, { isLate = false } = {}) {
    super(message)
    this.status = status
    this.isLate = isLate
  }
}

/**
 * For a `parse` that reads the site manager's fields of `/status`. A member whose site manager is away then fails as it does on the site manager's routes.
 * @throws MemberFailed
 */
export function requireFleet(status: unknown): unknown {
  const absence = siteManagerAbsence(status as WithSiteManagerState)
  if (absence !== null) throw new MemberFailed(absence, 503)
  return status
}

/** @throws MemberFailed */
export async function askAgent<Value>(
  send: SendToAgent,
  to: AgentAddress,
  question: AgentQuestion<Value>,
): Promise<Value> {
  const { method = 'GET', path, token, timeoutMs } = question
  if (to.address === '') throw new MemberFailed('it has not connected to the cluster yet')
  // A replica must not learn an admin's token. A voter needs it for a replica's change.
  const mayKnow = send === sendToOperatorPort || to.role === 'voter'
  const headers = token && mayKnow ? { 'X-Consul-Token': token } : {}
  const signal = AbortSignal.timeout(timeoutMs)
  const sent = question.body === undefined ? '' : JSON.stringify(question.body)
  const response = await send(to, { method, path, headers, signal }, sent).catch(error => {
    if (signal.aborted)
      throw new MemberFailed(`no response in ${timeoutMs / 1000} s`, null, { isLate: true })
    throw new MemberFailed(
      codeOf(error) === 'ECONNREFUSED' ? 'connection refused' : messageOf(error),
      null,
      { isLate: error instanceof RequestFailed && error.isLate },
    )
  })
  const { status, body } = response
  if (status !== 200) throw new MemberFailed(problemDetail(body), status)
  if (isStatusWithheld(path, response.headers)) throw new MemberFailed(TOKEN_NEEDED_TEXT, 401)
  try {
    return question.parse(JSON.parse(body))
  } catch (error) {
    if (error instanceof MemberFailed) throw error
    throw new MemberFailed(
      'the response at its address is not that of an agent: check which program listens there',
    )
  }
}
