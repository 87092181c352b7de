/** Asks the agents of the members for something that is not in the log, such as the state of their nginx. */
import { messageOf } from '../../lib/error-message.ts'
import type { MemberStatus, NodeApi } from '../../node/node-api.ts'
import { codeOf } from '../../os/files.ts'
import {
  type AgentAddress,
  problemDetail,
  type SendToAgent,
  sendToOperatorPort,
} from '../agent-client.ts'

export interface Members {
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  readonly send: SendToAgent
}

export interface Question<Value> {
  /** Default: GET. */
  readonly method?: 'GET' | 'POST'
  readonly path: string
  readonly body?: object
  /** of the client that wants to know; only agents that do not authenticate each other need it */
  readonly token?: string | null
  readonly timeoutMs: number
  /** Checks the JSON of a response with status 200. */
  parse(json: unknown): Value
}

/** A question to which every member has a result. */
export interface Survey<Value> extends Question<Value> {
  /** The result of this node, which needs no request. */
  own(): Value | Promise<Value>
  /** The result of a member that has given none. */
  failed(failure: MemberFailed): Value
}

/** The message says why, for an operator. */
export class MemberFailed extends Error {
  override readonly name = 'MemberFailed'
  /** Null if no agent has responded. 404 usually means an older version. */
  readonly status: number | null

  constructor(message: string, status: number | null = null) {
    super(message)
    this.status = status
  }
}

/** The members that are gateways, or may be: all but those with the setting `without_nginx`. */
export function gatewaysAmong<Member extends Pick<MemberStatus, 'withoutNginx'>>(
  members: readonly Member[],
): Member[] {
  return members.filter(({ withoutNginx }) => !withoutNginx)
}

/**
 * Asks all members at the same time, so a silent one delays the result by `timeoutMs` at most.
 * @param among chooses the members. Default: the gateways
 */
export function askAll<Value>(
  members: Members,
  survey: Survey<Value>,
  among: (all: readonly MemberStatus[]) => readonly MemberStatus[] = gatewaysAmong,
): Promise<{ readonly member: MemberStatus; readonly value: Value }[]> {
  return Promise.all(
    among(members.node.status().members).map(async member => ({
      member,
      value: await askOne(members, member, survey),
    })),
  )
}

/** Like `askAll`, for one member or edge, which may be this node. */
export async function askOne<Value>(
  { node, send }: Members,
  member: AgentAddress & { readonly id: string },
  survey: Survey<Value>,
): Promise<Value> {
  if (member.id === node.status().id) return survey.own()
  return askAgent(send, member, survey).catch(survey.failed)
}

/** @throws MemberFailed */
export async function askAgent<Value>(
  send: SendToAgent,
  to: AgentAddress,
  question: Question<Value>,
): Promise<Value> {
  const { method = 'GET', path, token, timeoutMs } = question
  if (to.address === '') throw new MemberFailed('it has not connected to the cluster yet')
  // A read replica must not learn an admin's token. A voter needs it for a replica's change, and in 1.0.0 also for a read.
  const mayKnow = send === sendToOperatorPort || to.role === 'voter'
  const headers = token && mayKnow ? { 'X-Consul-Token': token } : {}
  const signal = AbortSignal.timeout(timeoutMs)
  const sent = question.body === undefined ? '' : JSON.stringify(question.body)
  const { status, body } = await send(to, { method, path, headers, signal }, sent).catch(error => {
    if (signal.aborted) throw new MemberFailed(`no response in ${timeoutMs / 1000} s`)
    throw new MemberFailed(
      codeOf(error) === 'ECONNREFUSED' ? 'connection refused' : messageOf(error),
    )
  })
  if (status !== 200) throw new MemberFailed(problemDetail(body), status)
  try {
    return question.parse(JSON.parse(body))
  } catch {
    throw new MemberFailed('the response at its address is not that of an agent')
  }
}
