/**
 * What the gateways report: the one query for anything that is not in the log (`Agent.gather`).
 *
 *     const load = gather.topic({ own, members: { request }, edges: { name, timeoutMs, question, value } })   // at start, on every host
 *     const { responses } = await load({ minutes: 5 }, { token })                                             // on any host
 *
 *                ┌─► this gateway:  own()
 *     question ──┼─► each member:   one HTTP request (members.ts)                              ──► a value, or a reason for silence
 *                └─► all edges:     one question down the tree, merged on its way up (tree.ts)
 *
 * Members trust each other. An edge or its feeder may be stolen, so a topic bounds what edges send, and a decision that needs
 * trust looks at the `role` of a response. `ask` sends one request to one gateway of either role.
 *
 * What must never happen: a silent gateway is left out, or holds up the others beyond the timeout; 1,000 edges cost 1,000
 * requests; an edge gets a client's token.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { NO_RESPONSE_IN_TIME } from '../../lib/os/http-request.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { MemberStatus, NodeApi } from '../../store/api/node-api.ts'
import { AGENT_TOO_OLD } from '../../types/gateways/reasons.ts'
import type { AgentAddress, SendToAgent } from '../agent-client.ts'
import { EdgeQuery } from './edge-query.ts'
import { askAgent, MemberFailed } from './members.ts'
import {
  type GatewayRequest,
  type GatewayResponse,
  type Gathered,
  type MemberRoute,
  type Outcome,
  type Query,
  type Role,
  type Scope,
  type Silence,
  silent,
  type Topic,
} from './topic.ts'
import { edgeAddress, type Tree } from './tree.ts'

export interface GatherOptions {
  /** the name of this host */
  readonly self: string
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  /** to another member */
  readonly send: SendToAgent
  readonly tree: Pick<Tree, 'isEdge' | 'hasEdges' | 'edgeNames' | 'inRoster' | 'topic' | 'send'>
}

/** Every release has this route, so a 404 for it does not come from an older agent. */
const STATUS_PATH = '/status'
const NO_EDGES = { responses: [], isCutOff: false } as const

export class Gather {
  readonly self: string
  readonly #options: GatherOptions

  constructor(options: GatherOptions) {
    this.self = options.self
    this.#options = options
  }

  get hasEdges(): boolean {
    return this.#options.tree.hasEdges()
  }

  /** Of all gateways, or of those with one role: the members with an nginx, then the edges. */
  names(role?: Role): string[] {
    const { node, tree } = this.#options
    const members = role === 'edge' ? [] : node.status().members.filter(isGateway)
    const edges = role === 'member' ? [] : tree.edgeNames()
    return [...members.map(({ id }) => id), ...edges]
  }

  /** Null if the cluster has no host of this name. */
  roleOf(name: string): Role | null {
    if (this.#member(name) !== undefined) return 'member'
    return this.#options.tree.inRoster(name) ? 'edge' : null
  }

  /** An edge has no route to a replica. */
  reaches({ role }: MemberStatus): boolean {
    return !this.#options.tree.isEdge || role !== 'edge'
  }

  /** Declares a topic. Call it once, at start, on every host: feeders merge the responses to it. */
  topic<Question, Value, EdgeValue = Value>(
    topic: Topic<Question, Value, EdgeValue>,
  ): Query<Question, Value, EdgeValue> {
    const { self, tree } = this.#options
    const edges = topic.edges && new EdgeQuery(self, tree, topic.edges, topic.own)
    const late = new Set<string>()
    return async (question, scope = {}): Promise<Gathered<Value, EdgeValue>> => {
      if (topic.isForMembers && tree.isEdge) return this.#onlyOwn(topic, question, scope)
      const [ofMembers, ofEdges] = await Promise.all([
        this.#askMembers(topic, question, scope, late),
        edges && scope.withEdges !== false ? edges.ask(question, scope.among) : NO_EDGES,
      ])
      return { responses: [...ofMembers, ...ofEdges.responses], isCutOff: ofEdges.isCutOff }
    }
  }

  /**
   * Asks one gateway, which may be this one. Only a voter reaches another edge, through a tunnel that is encrypted from end to end.
   * @returns null if the cluster has no host of this name
   * @throws only what `request.own` throws
   */
  async ask<Value>(
    name: string,
    request: GatewayRequest<Value> & { own?(): Value | Promise<Value> },
  ): Promise<Outcome<Value> | null> {
    const { self, send, tree } = this.#options
    const member = this.#member(name)
    if (member === undefined && !tree.inRoster(name)) return null
    if (name === self && request.own) return { value: await request.own(), silence: null }
    if (member !== undefined) return this.#send(send, member, request)
    const parse = request.parseOfEdge ?? request.parse
    return this.#send(tree.send, edgeAddress(name), { ...request, parse, token: null })
  }

  /** All at the same time, so a silent one delays the result by one timeout at most. */
  async #askMembers<Question, Value>(
    topic: Topic<Question, Value, unknown>,
    question: Question,
    scope: Scope,
    late: Set<string>,
  ): Promise<GatewayResponse<Value, never>[]> {
    const { members: route } = topic
    if (route === undefined || scope.withMembers === false) return []
    const { self, node, send } = this.#options
    const { members: isAsked = isGateway, among = () => true, token = null, lostLinkMs } = scope
    const { members, links } = node.status()
    const askMember = (member: MemberStatus): Promise<Outcome<Value>> => {
      if (member.id === self) return ownOutcome(topic, question)
      const request = route.request(question, member)
      const isLost = links.some(({ peer, lastError }) => peer === member.id && lastError !== null)
      const timeoutMs = isLost && lostLinkMs !== undefined ? lostLinkMs : request.timeoutMs
      return this.#send(send, member, { ...request, token, timeoutMs })
    }
    const asked = members.filter(member => isAsked(member) && among(member.id))
    return Promise.all(
      asked.map(async member => {
        const outcome = await withPatience(askMember(member), member.id, route.patience, late)
        return { role: 'member', nodes: [member.id], ...outcome } as const
      }),
    )
  }

  async #onlyOwn<Question, Value>(
    topic: Topic<Question, Value, unknown>,
    question: Question,
    { among = () => true }: Scope,
  ): Promise<Gathered<Value, never>> {
    if (!among(this.self)) return { responses: [], isCutOff: true }
    const outcome = await ownOutcome(topic, question)
    return { responses: [{ role: 'member', nodes: [this.self], ...outcome }], isCutOff: true }
  }

  async #send<Value>(
    send: SendToAgent,
    to: AgentAddress & { readonly id: string },
    request: GatewayRequest<Value>,
  ): Promise<Outcome<Value>> {
    let value: Value
    try {
      value = await askAgent(send, to, request)
    } catch (error) {
      if (!(error instanceof MemberFailed)) throw error
      return { value: null, silence: this.#silenceOf(error, request.path) }
    }
    const sender = request.senderOf?.(value) ?? to.id
    if (sender !== to.id)
      return silent('agent-error', `another node, ${sender}, answers at its address`)
    return { value, silence: null }
  }

  #silenceOf({ status, message: detail, isLate }: MemberFailed, path: string): Silence {
    if (status === 404 && path !== STATUS_PATH)
      return { reason: 'agent-too-old', detail: AGENT_TOO_OLD.message, status }
    if (status !== null) return { reason: 'agent-error', detail, status }
    // An edge cannot tell a member that is down from a broken route to it.
    const reason = this.#options.tree.isEdge ? 'not-reachable' : 'agent-down'
    return { reason, detail, status, ...(isLate && { isLate }) }
  }

  #member(name: string): MemberStatus | undefined {
    return this.#options.node.status().members.find(({ id }) => id === name)
  }
}

/** Whether a member is a gateway, or may be: all are but those with the setting `without_nginx`. */
export function isGateway({ withoutNginx }: Pick<MemberStatus, 'withoutNginx'>): boolean {
  return !withoutNginx
}

async function ownOutcome<Question, Value>(
  topic: Topic<Question, Value, unknown>,
  question: Question,
): Promise<Outcome<Value>> {
  try {
    return { value: await topic.own(question), silence: null }
  } catch (error) {
    return silent('agent-error', messageOf(error))
  }
}

/** @param late the members that have missed the last question, and have not responded since */
async function withPatience<Value>(
  asked: Promise<Outcome<Value>>,
  name: string,
  patience: MemberRoute<unknown, Value>['patience'],
  late: Set<string>,
): Promise<Outcome<Value>> {
  if (patience === undefined) return asked
  const waitMs = late.has(name) ? patience.againMs : patience.firstMs
  const noted = asked.then(outcome => {
    if (outcome.silence === null) late.delete(name)
    return outcome
  })
  const ended = new AbortController()
  const timeout = pause(waitMs, null, { signal: ended.signal })
  const outcome = await Promise.race([noted, timeout]).finally(() => ended.abort())
  if (outcome !== null) return outcome
  late.add(name)
  const { silence } = silent('agent-down', NO_RESPONSE_IN_TIME)
  return { value: null, silence: { ...silence, isLate: true } }
}
