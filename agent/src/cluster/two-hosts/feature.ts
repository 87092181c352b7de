/**
 * The agent's support for clusters with only two gateways, which lose their majority when one host
 * fails. There are two remedies:
 *
 * - A third voter that has no nginx: see without-nginx.ts.
 * - A takeover: after `raft-nginx takeover`, the surviving voter continues alone (survivor.ts).
 *   plan.ts checks that no other voter responds, and decides which members may stay. One log entry
 *   then removes the others, and puts a signed declaration of the takeover into the ledger, the
 *   cluster's replicated records about hosts. When a removed host starts again,
 *   takeover-detector.ts notices it, both on that host and on the survivor, and `status` advises
 *   `raft-nginx rejoin`.
 *
 * What must never happen: two clusters accept writes without a warning to the operator, or one
 * member applies log entries of both clusters.
 */

import { untilStopping } from '../../platform/feature.ts'
import { query } from '../../platform/http/operation.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, type RouteOf, route } from '../../platform/http/route.ts'
import type { Feature } from '../../server/feature.ts'
import {
  STANDING_PATH,
  type Standing,
  standing,
  TAKEOVER_PATH,
  takeoverPlan,
  takeoverRequest,
  takeoverStatus,
} from './api-types.ts'
import { createStandingAsker, incarnationDigest, recordedTakeovers } from './declarations.ts'
import { previewTakeover, type SurvivorOptions, TakeoverRefused, takeOver } from './survivor.ts'
import { TakeoverDetector } from './takeover-detector.ts'
import { LeadershipHandover, withoutNginxRecorder } from './without-nginx.ts'

export interface TwoHosts extends SurvivorOptions {
  /**
   * Returns what this node tells other hosts: whether it has a leader, and the takeovers it knows.
   */
  standing(): Standing
}

const TICK_MS = 1_000

const TAKEOVER = {
  ...FOR_ADMINS,
  name: 'takeover',
  tag: 'cluster',
  responses: { 409: { description: 'A majority exists, or another voter answers.' } },
} as const

const ROUTES: readonly RouteOf<TwoHosts>[] = [
  route(`GET ${TAKEOVER_PATH}`, {
    ...TAKEOVER,
    summary: 'What a takeover by this node would do.',
    parameters: [
      query(
        'force',
        'Plan the takeover even if another voter has already taken over. Has no value.',
      ),
    ],
    reply: {
      description: 'The takeover is possible, and would have this result.',
      schema: takeoverPlan,
    },
    examples: [{ name: 'with a majority', status: 409 }],
    handle: (service, { target }) => previewTakeover(service, target.query.has('force')),
  }),
  route(`POST ${TAKEOVER_PATH}`, {
    ...TAKEOVER,
    summary: 'Make this node the only voter, after the others are lost.',
    body: { schema: takeoverRequest },
    reply: { description: 'This node has taken over, and is the leader.', schema: takeoverPlan },
    responses: {
      ...TAKEOVER.responses,
      504: { description: 'This node does not lead yet. Repeating the request is safe.' },
    },
    examples: [{ name: 'with a majority', body: { node: 'node0' }, status: 409 }],
    async handle(service, { api, body: { node, force } }) {
      const { id } = api.node.status()
      if (node !== id)
        throw new TakeoverRefused(`the takeover is meant for ${node}, but this node is ${id}`)
      const pending = `the takeover has begun, but ${id} is not the leader yet: see raft-nginx status`
      return (await takeOver(service, force)) ?? refuse(504, 'COMMIT_UNKNOWN', pending)
    },
  }),
  // A removed host and the survivor no longer accept each other as members, so this route must work without any
  // permission. The declarations in its response can be trusted because they are signed. `operatorsOnly` only refuses
  // requests that came through nginx. `provenByBody` skips the check of the calling agent's membership, so that any
  // host may call the route.
  route(`GET ${STANDING_PATH}`, {
    name: 'standing',
    permission: 'open',
    operatorsOnly: true,
    provenByBody: true,
    tag: 'cluster',
    summary: 'For agents: whether this node has a leader, and which takeovers it knows.',
    reply: {
      description: 'The state of this node, and the takeovers that it knows.',
      schema: standing,
    },
    examples: [{ name: 'no takeover', status: 200 }],
    handle: service => service.standing(),
  }),
]

export const TWO_HOSTS: Feature<TwoHosts> = {
  routes: ROUTES,
  async start(agent) {
    const { takeover, config, node, engine, identity, ledger, clock } = agent
    // An edge cannot take over. So the feature is off there.
    if (takeover === undefined) return null
    const ask = createStandingAsker(config)
    const options = { agent, takeover, ask }
    const detector = new TakeoverDetector(options)
    await detector.start()

    // If this voter has no nginx, `updateRecord` notes that fact in the ledger. If such a voter is elected leader,
    // `handover` transfers the leadership to a gateway.
    const updateRecord = withoutNginxRecorder(agent)
    const handover = config.withoutNginx ? new LeadershipHandover(agent) : null
    const tick = (): void => {
      updateRecord()
      void detector.tick()
      void handover?.tick()
    }
    untilStopping(agent, clock.every(TICK_MS, tick))

    return {
      ...options,
      detector,
      standing() {
        const { index, term } = engine.stateMachine.applied()
        return {
          node: config.nodeId,
          // This digest identifies the node's data directory.
          data: incarnationDigest(identity.incarnation),
          hasLeader: node.status().leader !== null,
          applied: { index, term },
          takeovers: recordedTakeovers(ledger).map(({ declaration }) => declaration),
        }
      },
    }
  },
  off: refuse(409, 'BAD_CHANGE', 'this node is not a voter: run the command on a voter'),
  replyFor: error =>
    error instanceof TakeoverRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
  status: {
    field: 'takeover',
    schema: takeoverStatus,
    of: ({ detector }) => ({ problems: detector.problems() }),
  },
  readiness({ detector }) {
    // There is a problem if another voter's takeover has removed this node.
    const problem = detector.ownRemovalProblem()
    return problem && { name: 'takeover', ready: false, detail: problem.risk }
  },
  metrics({ detector }, into) {
    const help =
      '1 while a host that a takeover has removed runs with its old data, be it this one.'
    into.gauge('takeover_problem', help, Number(detector.problems().length > 0))
  },
}
