/**
 * Serves the routes that list and change the members and the leader: `/v1/cluster/members`,
 * `/v1/cluster/voters`, `/v1/cluster/leader`, and `/join`, with which a node asks to be added.
 * Followers forward changes to the leader.
 *
 * In Raft's configuration, the role `edge` means a replica. An incarnation identifies the data
 * directory of a member. The ledger holds the cluster's records about hosts, such as their keys.
 *
 * `raftBind` is the address of a member's Raft port. The web page may call a route with `forPage`,
 * and other agents may call one with `forPeers` without a token.
 */

import { z } from 'zod'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { parseHostPort } from '../../lib/os/sockets.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { noteMemberChange } from '../../platform/history/members.ts'
import type { Api, Exchange } from '../../platform/http/exchange.ts'
import { leaderReply, senderOf } from '../../platform/http/leader-forwarding.ts'
import { inPath, query, type Responses, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { originOf } from '../../platform/http/origin.ts'
import {
  outcomeReply,
  problemReply,
  type Refusal,
  type Reply,
  refuse,
} from '../../platform/http/reply.ts'
import {
  FOR_ADMINS,
  FOR_MONITORS,
  type Request,
  type RouteOf,
  route,
} from '../../platform/http/route.ts'
import { planChange } from '../../raft/configuration.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import type { Roster } from '../../server/edges/roster/roster.ts'
import type { MemberStatus, MembershipChange, NodeStatus } from '../../store/api/node-api.ts'
import { keyEdits, type Proof } from '../../store/peers/member-keys.ts'
import { returnRightEdits, type SelfJoinState, selfJoinProblem } from './self-join.ts'

const MEMBERS = '/v1/cluster/members'
const MEMBER_ID = /^[A-Za-z0-9._-]{1,64}$/
const ID = inPath('id', 'The ID of a member.')
const INCARNATION = query(
  'incarnation',
  'The id of a data directory. The member is removed only if it still has that directory and is not running.',
)
const nodeIdSchema = z.string().regex(NODE_ID)

const memberList = z
  .strictObject({
    leader: z.string().nullable(),
    members: z.array(
      z
        .strictObject({
          id: z.string(),
          role: z.enum(['voter', 'learner', 'edge', 'leaving']),
          address: z
            .string()
            .describe(
              "The HTTP address of the member's agent; empty until the member has connected to the leader.",
            ),
          raftBind: z.string(),
          gateway: z.string().nullable(),
          identified: z
            .boolean()
            .describe(
              "Whether the cluster has recorded the member's data directory. Until then, a learner cannot become a voter.",
            ),
          withoutNginx: z
            .literal(true)
            .optional()
            .describe('The member only votes, and is no gateway.'),
        })
        .meta({ id: 'Member' }),
    ),
  })
  .meta({ id: 'MemberList' })

type MemberList = Json<typeof memberList>

/** The errors that every membership change shares. */
const NOT_CHANGED: Responses = {
  403: { description: 'The request came through a gateway, or from a host without this right.' },
  409: { description: 'The change is not possible; nothing was changed.' },
  421: { description: 'This node is not the leader, and could not forward the request to it.' },
  503: {
    description: 'There is no leader, or an earlier change is not complete; nothing was changed.',
  },
  504: {
    description:
      'Not committed in time; the change may still take effect. Repeating the request is safe.',
  },
}

/**
 * The settings that all routes for changes share. `CHANGE`, below, adds automatic forwarding to the
 * leader, which `/join` does not use.
 */
const CHANGE_UNFORWARDED = {
  ...FOR_ADMINS,
  tag: 'cluster',
  reply: {
    description: 'The change has taken effect, or nothing had to be changed.',
    schema: memberList,
  },
  responses: NOT_CHANGED,
} as const

const CHANGE = { ...CHANGE_UNFORWARDED, on: 'leader' } as const

const joinBody = z
  .strictObject({
    id: nodeIdSchema,
    addr: z.string().max(255).refine(isReachableAddress),
    voter: z.boolean().default(true),
  })
  .meta({ id: 'NewMember' })

type NewMember = z.output<typeof joinBody>
type Addition = Extract<MembershipChange, { kind: 'add' }>

/**
 * The route that adds a member. Repeating the request changes nothing. The reply lists the members,
 * so that the new node can accept their connections.
 */
const ADD = {
  ...CHANGE_UNFORWARDED,
  summary:
    'Add a node. The leader replicates to it at once, and lets it vote when it has caught up.',
  body: {
    schema: joinBody,
    checksType: true,
    expected:
      'the body must be {"id": "<name>", "addr": "<host:port of its Raft port>"}; add "voter": false for a node that never votes',
  },
  handle: (edges: EdgeLookup | null, request: Request<NewMember>) =>
    refuseEdgeName(edges, request.body) ?? changeMembers(request, additionOf(request.body)),
} as const

const MEMBER_CONNECTED = refuse(
  409,
  'CONNECTED',
  'this member is running and connected. To remove it anyway, repeat the request without ?incarnation',
)
const EXAMPLE_REPLICA = { id: 'node3', addr: '127.0.0.1:8486', voter: false }
const NO_MEMBER = refuse(404, 'NOT_FOUND', 'the member ID in the path is not valid')

export const MEMBER_ROUTES: readonly RouteOf<EdgeLookup>[] = [
  route(`GET ${MEMBERS}`, {
    ...FOR_MONITORS,
    permission: 'viewer',
    name: 'members',
    forEdges: true,
    forPage: true,
    tag: 'cluster',
    summary: 'List the members of the cluster.',
    reply: { description: 'The members, as this node knows them.', schema: memberList },
    responses: THROUGH_GATEWAY,
    examples: [
      { name: 'the members', status: 200 },
      { name: 'refused through a gateway', headers: { 'X-Raft-Hop': '1' }, status: 403 },
    ],
    handle: (_none, { api }) => memberListOf(api.node.status()),
  }),
  route(`POST ${MEMBERS}`, {
    ...ADD,
    on: 'leader',
    name: 'members',
    forPage: true,
    examples: [
      { name: 'a node that never votes', body: EXAMPLE_REPLICA, status: 200 },
      { name: 'repeated', body: EXAMPLE_REPLICA, status: 200 },
      { name: 'an address without a port', body: { id: 'node4', addr: '127.0.0.1' }, status: 400 },
    ],
  }),
  route('POST /join', {
    ...ADD,
    name: 'join',
    forReplicas: true,
    forStrangers: true,
    forPeers: true,
    examples: [
      { name: 'a node', body: { id: 'node4', addr: '127.0.0.1:8586', voter: false }, status: 200 },
      { name: 'an unknown field', body: { id: 'a', addr: 'h:1', port: 1 }, status: 400 },
    ],
    handle: (edges, request) => refuseEdgeName(edges, request.body) ?? join(request),
  }),
  // A node whose data directory was damaged removes itself with `?incarnation=`, before it joins
  // again with an empty directory.
  route(`DELETE ${MEMBERS}/{id}`, {
    ...CHANGE,
    name: 'member',
    parameter: MEMBER_ID,
    forPage: true,
    forPeers: true,
    summary: 'Remove a member. Its agent keeps running.',
    parameters: [ID, INCARNATION],
    examples: [
      { name: 'a member', target: `${MEMBERS}/node4`, status: 200 },
      { name: 'a member that does not exist any more', target: `${MEMBERS}/node4`, status: 200 },
      {
        name: 'with another data directory',
        target: `${MEMBERS}/node0?incarnation=an-earlier-one`,
        status: 200,
      },
      { name: 'the last voter', target: `${MEMBERS}/node0`, status: 409 },
    ],
    guard: (_none, request) => checkMemberId(request) ?? checkNotRunning(request),
    async handle(_none, request) {
      const { api, target } = request
      const id = memberIdOf(request)
      const incarnation = target.query.get('incarnation')
      // Confirm that this node still leads. A deposed leader could respond 200 although the member
      // was added again since.
      if (incarnation !== undefined) {
        const { kind } = await api.node.readBarrier(api.limits.consistentWaitMs)
        if (kind !== 'ready') return outcomeReply({ kind }, api.node.status())
      }

      // The ledger records whether the member may later add itself again.
      const ledger = returnRightEdits(api.node.status(), id, !!incarnation, joinStateOf(api))
      return changeMembers(request, {
        kind: 'remove',
        id,
        ...(incarnation !== undefined && { incarnation }),
        ...(ledger.length > 0 && { ledger }),
      })
    },
  }),
  route(`POST ${MEMBERS}/{id}/promote`, {
    ...CHANGE,
    name: 'promotion',
    parameter: MEMBER_ID,
    summary: 'Let a learner vote now, even if it has not caught up.',
    parameters: [ID],
    examples: [
      { name: 'a voter', target: `${MEMBERS}/node0/promote`, status: 200 },
      { name: 'an unknown member', target: `${MEMBERS}/node9/promote`, status: 409 },
    ],
    guard: (_none, request) => checkMemberId(request),
    handle: (_none, request) =>
      changeMembers(request, { kind: 'promote', id: memberIdOf(request) }),
  }),
  // The voters are replaced by joint consensus (§6 of the Raft paper).
  route('PUT /v1/cluster/voters', {
    ...CHANGE,
    name: 'voters',
    summary: 'Replace the whole set of voters in one change.',
    body: {
      schema: z
        .strictObject({ voters: z.array(nodeIdSchema).min(1).max(64) })
        // A repeated ID is a typing error: the cluster would get one voter fewer than intended.
        .refine(({ voters }) => new Set(voters).size === voters.length),
      expected: 'the body must be {"voters": ["<member ID>", …]} with each ID once',
    },
    examples: [
      { name: 'no change', body: { voters: ['node0'] }, status: 200 },
      { name: 'no voters', body: { voters: [] }, status: 400 },
    ],
    handle: (_none, request) =>
      changeMembers(request, { kind: 'reconfigure', voters: request.body.voters.map(asNodeId) }),
  }),
  route('POST /v1/cluster/leader', {
    ...CHANGE,
    name: 'leadership',
    forPage: true,
    summary: 'Transfer the leadership to the given voter, or else to the most up-to-date one.',
    body: {
      schema: z.strictObject({ id: nodeIdSchema.optional() }).default({}),
      required: false,
      expected: 'the body must be empty or {"id": "<member ID of a voter>"}',
    },
    reply: {
      description: 'The leader after the transfer.',
      schema: z.strictObject({ leader: z.string() }),
    },
    examples: [
      { name: 'to the present leader', body: { id: 'node0' }, status: 200 },
      { name: 'to an unknown member', body: { id: 'node9' }, status: 409 },
    ],
    handle: (_none, { api, body: { id } }) => transfer(api, id === undefined ? null : asNodeId(id)),
  }),
]

function additionOf({ id, addr, voter }: NewMember): Addition {
  return { kind: 'add', id: asNodeId(id), raftBind: addr, edge: !voter }
}

function joinStateOf({ ledger }: Api): SelfJoinState {
  return { lines: ledger, nowMs: clusterClock.ms() }
}

/** Handles `/join`. A follower checks the sender's rights before it forwards the request. */
async function join(request: Request<NewMember>): Promise<MemberList | Reply | Refusal> {
  const { api, incoming, head, body } = request
  const sender = senderOf(api, request)
  const role = api.peers.hostOf(incoming.socket)?.role ?? 'voter'
  const isSelfJoin = sender?.node === body.id
  // Decide whether the sender may add other nodes. A voter may. A replica may if it sends a token,
  // which server/http/agent-rights.ts has already checked.
  const mayAdd = role === 'voter' || (role === 'replica' && head.token !== null)
  if (!isSelfJoin && !mayAdd) {
    return refuse(
      403,
      'FORBIDDEN',
      `${sender?.node} is not a voter, so it cannot add another node: ask a voter`,
    )
  }

  const refusal = isSelfJoin ? checkSelfJoin(api, sender, body) : null
  if (refusal !== null) return refusal
  const forwarded = await leaderReply(api, request, JSON.stringify(body))
  if (forwarded !== null) return forwarded
  return isSelfJoin ? addItself(request, sender) : changeMembers(request, additionOf(body))
}

/**
 * Refuses a node that may not add itself. `sender` is what the node's certificate says. A node that
 * is already a member passes.
 */
function checkSelfJoin(api: Api, sender: Proof, { id, addr, voter }: NewMember): Refusal | null {
  if (api.node.status().members.some(member => member.id === id)) return null
  const problem = selfJoinProblem(sender, voter ? 'voter' : 'replica', joinStateOf(api))
  if (problem === null) return null
  const command = `raft-nginx members add ${id} ${addr}${voter ? '' : ' --replica'}`
  return refuse(403, 'NOT_A_MEMBER', `${problem}. To add the node, run on a voter: sudo ${command}`)
}

/**
 * Handles a node's request to add itself. The check and the proposal run with no `await` between
 * them. If the node is already a member, nothing is proposed: a pending removal of the node could
 * be committed first, and the proposal would then add the node again without a check.
 */
async function addItself(
  request: Request<NewMember>,
  sender: Proof,
): Promise<MemberList | Reply | Refusal> {
  const { api, body } = request
  const status = api.node.status()
  const addition = additionOf(body)
  if (status.members.every(({ id }) => id !== body.id)) {
    const ledger = keyEdits(api.ledger, sender.node, [sender.key])
    return checkSelfJoin(api, sender, body) ?? changeMembers(request, { ...addition, ledger })
  }

  // The node is already a member. Only check that its request agrees with the configuration.
  // `planChange` only needs to know whether each member has an incarnation, so `?` replaces the
  // real value.
  if (status.role !== 'leader') return outcomeReply({ kind: 'no-leader' }, status)
  const members = status.members.map(member => ({
    ...member,
    incarnation: member.identified ? '?' : '',
  }))
  const plan = planChange({ members, outgoing: [], featureLevel: 0 }, addition)
  return plan.kind === 'refused' ? refuse(409, 'BAD_CHANGE', plan.why) : memberListOf(status)
}

/** Proposes a membership change, and turns its outcome into the response. */
async function changeMembers(
  request: Request<unknown>,
  membershipChange: MembershipChange,
): Promise<MemberList | Reply> {
  const { node, engine } = request.api

  // Store the change's author for the history. Only the key-value engine has a history.
  if (engine === null) noteMemberChange(node, membershipChange, originOf(request))
  const outcome = await node.changeMembership(membershipChange)
  const status = node.status()
  switch (outcome.kind) {
    case 'applied':
    case 'unchanged':
      return memberListOf(status)
    case 'refused':
      return badChange(outcome.why, status)
    case 'change-pending': {
      const detail = 'an earlier membership change is not complete; nothing was changed. Try again'
      return problemReply({ status: 503, code: 'CHANGE_PENDING', detail, retryable: true }, status)
    }
    default:
      return outcomeReply(outcome, status)
  }
}

async function transfer(
  { node }: Api,
  to: NodeId | null,
): Promise<{ readonly leader: string } | Reply> {
  const outcome = await node.transferLeadership(to)
  const status = node.status()
  switch (outcome.kind) {
    case 'done':
      return { leader: outcome.leader }
    case 'refused':
      return badChange(outcome.why, status)
    case 'failed': {
      const detail = 'no other voter took over the leadership in time. Try again'
      return problemReply({ status: 503, code: 'NOT_TAKEN_OVER', detail, retryable: true }, status)
    }
    default:
      return outcomeReply(outcome, status)
  }
}

function memberListOf({ leader, members }: NodeStatus): MemberList {
  return { leader, members: members.map(memberJson) }
}

/** Returns a member as the JSON of several routes shows it. */
export function memberJson(member: MemberStatus): MemberList['members'][number] {
  const { id, role, address, raftBind, gateway, identified, withoutNginx } = member
  return { id, role, address, raftBind, gateway, identified, ...(withoutNginx && { withoutNginx }) }
}

function isReachableAddress(text: string): boolean {
  const address = parseHostPort(text)
  return address !== null && address.host !== '' && address.port > 0
}

/** Returns the ID in `/v1/cluster/members/<id>[/promote]`. */
function memberIdOf({ target }: Exchange): NodeId {
  return asNodeId(target.path.split('/')[4] ?? '')
}

function checkMemberId({ target }: Exchange): Refusal | null {
  return NODE_ID.test(target.path.split('/')[4] ?? '') ? null : NO_MEMBER
}

/**
 * Refuses a removal with `?incarnation=` while the member is connected. A node sends that request
 * to remove itself, before it has connected to its Raft peers. If the member is connected, the
 * sender must be another host with a copy of the member's data directory.
 */
function checkNotRunning(request: Request): Refusal | null {
  if (!request.target.query.has('incarnation')) return null
  const { links } = request.api.node.status()
  const isConnected = links.some(({ peer, connected }) => peer === memberIdOf(request) && connected)
  return isConnected ? MEMBER_CONNECTED : null
}

// Checks that a new Raft member does not have the name of an edge. The routes that add members call
// this check. Names must be unique among members and edges, because labels and `raft-nginx remove`
// identify a host by its name alone.

/** Looks up an edge by its name in the roster, the list of the cluster's edges. */
export type EdgeLookup = Pick<Roster, 'get'>

/** Refuses a new member with the name of an edge. */
function refuseEdgeName(edges: EdgeLookup | null, { id }: { readonly id: string }): Refusal | null {
  const detail = `${id} is the name of an edge. If this node replaces it, first run: raft-nginx remove ${id}`
  return edges?.get(id) ? refuse(409, 'BAD_CHANGE', detail) : null
}

function badChange(detail: string, status: NodeStatus): Reply {
  return problemReply({ status: 409, code: 'BAD_CHANGE', detail, retryable: false }, status)
}
