/**
 * Defines the leader's routes for join tokens: list, record and revoke them, and admit the hosts
 * that present one. Only voters may call them, on the agents' encrypted port: a voter's agent
 * during a `join`, or `sudo raft-nginx join-token` with that node's certificate. `TokenKeeper` does
 * the work.
 */
import { z } from 'zod'
import { originOf } from '../../platform/http/origin.ts'
import { type Request, type RouteOf, route } from '../../platform/http/route.ts'
import type { NodeId } from '../../raft/types.ts'
import {
  ADMISSION_PATH,
  admissionReply,
  admissionRequest,
  EDGE_ADMISSION_PATH,
  edgeAdmissions,
  edgeVerdicts,
  JOIN_TOKENS_PATH,
  tokenEntry,
  tokenList,
} from './messages.ts'
import { JoinRefused } from './registrar.ts'
import type { TokenKeeper } from './token-keeper.ts'

/**
 * Returns the voter that has sent the request.
 * @throws JoinRefused unless a voter sent it, on the agents' encrypted port
 */
function requireVoter({ api, incoming }: Request<unknown>): NodeId {
  // `peer` is the name of the node that TLS has authenticated on this connection.
  const peer = api.peers.peerOf(incoming.socket)
  const voter = api.node.status().members.find(({ id, role }) => id === peer && role === 'voter')
  if (voter !== undefined) return voter.id
  throw new JoinRefused(
    'NOT_A_MEMBER',
    'only a voter of the cluster manages join tokens: run "sudo raft-nginx join-token" on a voter',
  )
}

/**
 * The routes' common options. A follower does not forward these requests, but responds with 421. So each request
 * reaches the leader directly, and its TLS client certificate identifies the voter that created the token.
 */
const FOR_VOTERS = {
  permission: 'admin',
  // Requests that come through a gateway are refused. Other agents (peers) need no API token.
  operatorsOnly: true,
  forPeers: true,
  tag: 'cluster',
  responses: {
    403: { description: 'The sender is not a voter, or the join token is not valid.' },
    409: { description: 'The change is not possible.' },
    421: { description: 'This node is not the leader.' },
    503: { description: 'There is no leader, or the leader has not made the change. Try again.' },
  },
} as const
const REFUSED_EXAMPLE = { name: 'from an operator', status: 403 }
const EXAMPLE_TOKEN = { hash: '0'.repeat(32), role: 'replica', expires: 1_800_000_000_000 } as const

export const TOKEN_ROUTES: readonly RouteOf<TokenKeeper>[] = [
  route(`GET ${JOIN_TOKENS_PATH}`, {
    ...FOR_VOTERS,
    name: 'join-tokens',
    summary: "For voters, on the agents' encrypted port only: list the join tokens.",
    reply: { description: 'The tokens that have not expired.', schema: tokenList },
    examples: [REFUSED_EXAMPLE],
    handle(keeper, request) {
      requireVoter(request)
      return keeper.list()
    },
  }),
  route(`POST ${JOIN_TOKENS_PATH}`, {
    ...FOR_VOTERS,
    name: 'join-tokens',
    summary: "For voters, on the agents' encrypted port only: record or revoke a join token.",
    body: { schema: tokenEntry },
    reply: { description: 'The change is active on every voter.', schema: z.strictObject({}) },
    examples: [{ ...REFUSED_EXAMPLE, body: { ...EXAMPLE_TOKEN, uses: 1, revoked: false } }],
    async handle(keeper, request) {
      await keeper.record(request.body, requireVoter(request), originOf(request))
      return {}
    },
  }),
  route(`POST ${ADMISSION_PATH}`, {
    ...FOR_VOTERS,
    name: 'admission',
    summary:
      "For voters, on the agents' encrypted port only: add a host, and count its token's use.",
    body: { schema: admissionRequest },
    reply: { description: 'The name of the host.', schema: admissionReply },
    examples: [
      {
        ...REFUSED_EXAMPLE,
        body: {
          token: EXAMPLE_TOKEN,
          step: 'check',
          names: ['gw4'],
          raftBind: '10.0.0.4:8186',
          voter: false,
          key: '',
        },
      },
    ],
    async handle(keeper, request) {
      requireVoter(request)
      return { node: await keeper.admit(request.body) }
    },
  }),
  route(`POST ${EDGE_ADMISSION_PATH}`, {
    ...FOR_VOTERS,
    name: 'edge-admission',
    summary:
      "For voters, on the agents' encrypted port only: add edges, and count their token's uses.",
    body: { schema: edgeAdmissions, large: true },
    reply: { description: 'The name of each edge, or why it is refused.', schema: edgeVerdicts },
    examples: [
      {
        ...REFUSED_EXAMPLE,
        body: {
          token: { ...EXAMPLE_TOKEN, role: 'edge' },
          applicants: [
            { step: 'check', names: ['shop-17'], key: 'A'.repeat(43), address: null, level: 10 },
          ],
        },
      },
    ],
    async handle(keeper, request) {
      requireVoter(request)
      return { verdicts: await keeper.admitEdges(request.body) }
    },
  }),
]
