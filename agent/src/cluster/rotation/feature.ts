/**
 * Defines the routes, the status field and the metric of `raft-nginx rotate`, which replaces the
 * cluster's secrets after a host was stolen. The leader serves the operator's routes, and calls one
 * route on each member to have it do its part of a step. `rotator.ts` has the overview.
 *
 * A rotation goes through several steps, and replaces groups of secrets called parts, such as `ca`
 * for the cluster's CA.
 */

import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { untilStopping } from '../../platform/feature.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { query } from '../../platform/http/operation.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, firstFault, route } from '../../platform/http/route.ts'
import { LedgerRefused } from '../../platform/ledger.ts'
import type { Feature } from '../../server/feature.ts'
import {
  confirmation,
  MEMBER_PATH,
  memberReport,
  ownSecrets,
  ROTATION_PATH,
  rotationRequest,
  rotationStatus,
} from '../../types/rotation.ts'
import type { Needs } from './left-overs.ts'
import { PROBLEM_NAMES } from './problems.ts'
import { Rotator } from './rotator.ts'

const ON_LEADER = {
  ...FOR_ADMINS,
  name: 'rotation',
  tag: 'cluster',
  // The handler runs only after the node has applied every acknowledged write.
  barrier: true,
  on: 'leader',
  reply: { description: 'The state of the last rotation.', schema: rotationStatus },
  responses: {
    409: { description: 'Refused; `detail` says why.' },
    503: { description: 'There is no leader.' },
  },
} as const

export const ROTATION: Feature<Rotator, Needs['tokens']> = {
  routes: [
    route(`GET ${ROTATION_PATH}`, {
      ...ON_LEADER,
      summary: 'Show the progress of a rotation, and the secrets that are still to be replaced.',
      parameters: [
        query('preview', 'The JSON body of a `POST`, whose response is then previewed.'),
      ],
      responses: { ...ON_LEADER.responses, 400: { description: '`preview` is not a valid body.' } },
      examples: [{ name: 'a new cluster', status: 200 }],
      handle(rotator, { target }) {
        const preview = target.query.get('preview')
        if (preview === undefined) return rotator.status()
        const { data, error } = rotationRequest.safeParse(parsedOrNull(() => JSON.parse(preview)))
        // `true` asks for a preview, which stores nothing.
        return data
          ? rotator.startOrResume(data, true)
          : refuse(400, 'BAD_QUERY', firstFault(error))
      },
    }),
    route(`POST ${ROTATION_PATH}`, {
      ...ON_LEADER,
      summary: 'Replace secrets, in the background. A running rotation continues.',
      body: { schema: rotationRequest, required: false },
      examples: [{ name: 'agents without a CA', body: { parts: ['ca'] }, status: 409 }],
      handle: (rotator, { body }) => rotator.startOrResume(body),
    }),
    route(`DELETE ${ROTATION_PATH}`, {
      ...ON_LEADER,
      summary: 'Cancel the running rotation.',
      examples: [{ name: 'there is none', status: 409 }],
      handle: rotator => rotator.cancel(),
    }),
    route(`POST ${ROTATION_PATH}/revoke`, {
      ...ON_LEADER,
      name: 'rotation-revoke',
      summary: 'Revoke the old certificates that a rotation has replaced, in the background.',
      examples: [{ name: 'none was replaced', status: 409 }],
      handle: rotator => rotator.revoke(),
    }),
    route(`POST ${ROTATION_PATH}/confirm`, {
      ...ON_LEADER,
      name: 'rotation-confirm',
      summary:
        'Confirm that secrets which the rotation could not replace are newer than the theft.',
      body: { schema: confirmation },
      examples: [{ name: 'there was no rotation', body: { kinds: ['tokens'] }, status: 409 }],
      handle: (rotator, { body }) => rotator.confirm(body.kinds),
    }),
    route(`GET ${MEMBER_PATH}`, {
      ...FOR_ADMINS,
      // The member takes the current step from its own copy of the replicated state, not from the
      // request, and its report holds no secret.
      permission: 'agent',
      name: 'rotation-member',
      tag: 'cluster',
      summary: "Do this member's part of the current rotation step. The leader calls this route.",
      reply: { description: 'The result of the step on this member.', schema: memberReport },
      examples: [{ name: 'no rotation is under way', status: 200 }],
      handle: ({ member }) => member.doStepAndReport(),
    }),
  ],
  start(agent, tokens) {
    const rotator = new Rotator(agent, tokens)
    untilStopping(agent, rotator.run())
    return rotator
  },
  // The routes respond with `off` while the feature is off. `replyFor` turns a handler's error into
  // a response.
  off: refuse(409, 'BAD_CHANGE', 'secrets cannot be rotated on this agent'),
  replyFor: error =>
    error instanceof LedgerRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
  status: {
    field: 'secrets',
    schema: ownSecrets,
    // `/status` hides the problems from requests that have come through nginx.
    of: (rotator, { incoming }) => ({
      problems: cameThroughGateway(incoming) ? [] : rotator.problems(),
    }),
  },
  metrics(rotator, into) {
    const currentNames = rotator.problems().map(({ name }) => name)
    const help = '1 on the leader while secrets have to be replaced, or are being replaced.'
    into.gauges(
      { name: 'secrets_problem', help, labels: ['name'] },
      PROBLEM_NAMES.map(name => [Number(currentNames.includes(name)), { name }]),
    )
  },
}
