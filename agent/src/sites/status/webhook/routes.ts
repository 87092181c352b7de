/**
 * The HTTP routes below `/v1/webhook`. `raft-nginx webhook` uses them to set, show, test and remove
 * the URL to which the fleet's problems are posted. The two routes below `SELF_PATH` are for
 * requests between voters. `webhook.ts` has the overview.
 */

import { z } from 'zod'
import { THROUGH_GATEWAY } from '../../../platform/http/operation.ts'
import { originOf } from '../../../platform/http/origin.ts'
import { refuse } from '../../../platform/http/reply.ts'
import { FOR_ADMINS, FOR_MONITORS, type RouteOf, route } from '../../../platform/http/route.ts'
import {
  SELF_PATH,
  SELF_TEST_PATH,
  TEST_PATH,
  testRequest,
  testResult,
  testResults,
  voterState,
  WEBHOOK_PATH,
  webhookChanged,
  webhookRequest,
  webhookStatus,
} from './api-types.ts'
import { removeWebhook, setWebhook } from './setup.ts'
import type { Webhook } from './webhook.ts'

/** All routes need the key-value state machine (`needsKeys`). */
const COMMON = { ...FOR_ADMINS, name: 'webhook', needsKeys: true, tag: 'health' } as const
/**
 * These routes are forwarded to the leader. `THROUGH_GATEWAY` documents the 403 for a request through nginx.
 */
const ON_LEADER = {
  ...COMMON,
  on: 'leader',
  responses: {
    ...THROUGH_GATEWAY,
    409: { description: 'Refused; `detail` says why.' },
    503: { description: 'There is no leader.' },
  },
} as const
const NOT_SET = refuse(409, 'BAD_CHANGE', 'there is no webhook: run "raft-nginx webhook set"')

export const WEBHOOK_ROUTES: readonly RouteOf<Webhook>[] = [
  route(`GET ${WEBHOOK_PATH}`, {
    ...ON_LEADER,
    ...FOR_MONITORS,
    summary:
      'Show whether a webhook is set, and which problems are posted. The URL is never shown.',
    reply: {
      description: 'The status on the leader, or on this member if there is no leader.',
      schema: webhookStatus,
    },
    examples: [{ name: 'a new cluster', status: 200 }],
    handle: webhook => webhook.status(),
  }),
  route(`PUT ${WEBHOOK_PATH}`, {
    ...ON_LEADER,
    // With `barrier`, the leader first applies all acknowledged writes.
    barrier: true,
    summary: 'Set the URL to which problems are posted when they begin and end.',
    body: { schema: webhookRequest },
    reply: { description: 'The setting is stored.', schema: webhookChanged },
    examples: [{ name: 'not HTTP', body: { url: 'mailto:ops@example.com' }, status: 400 }],
    handle: (webhook, request) => setWebhook(webhook, request.body, originOf(request)),
  }),
  route(`DELETE ${WEBHOOK_PATH}`, {
    ...ON_LEADER,
    barrier: true,
    summary: 'Stop posting problems, and forget the URL.',
    reply: { description: 'There is no webhook now.', schema: webhookChanged },
    examples: [{ name: 'there is none', status: 200 }],
    handle: (webhook, request) => removeWebhook(webhook, originOf(request)),
  }),
  route(`POST ${TEST_PATH}`, {
    ...ON_LEADER,
    name: 'webhook-test',
    summary: 'Post a test message. Without a leader, this member posts it.',
    body: { schema: testRequest, required: false },
    reply: {
      description: 'The result, even if the receiver has refused the message.',
      schema: testResults,
    },
    examples: [{ name: 'there is no webhook', body: {}, status: 409 }],
    async handle(webhook, { body, head }) {
      if ((await webhook.setting()) === null) return NOT_SET
      if (body.everyVoter) return { results: await webhook.testEveryVoter(head.token) }
      return { results: [await webhook.test()] }
    },
  }),
  route(`GET ${SELF_PATH}`, {
    ...COMMON,
    ...FOR_MONITORS,
    name: 'webhook-self',
    // Other agents may call this route without a token.
    forPeers: true,
    summary:
      'Tell other voters whether this voter can post, and whether it has posted "no leader".',
    reply: { description: 'The state of this voter. Works without a leader.', schema: voterState },
    responses: THROUGH_GATEWAY,
    examples: [{ name: 'a new cluster', status: 200 }],
    handle: webhook => webhook.state(),
  }),
  route(`POST ${SELF_TEST_PATH}`, {
    ...COMMON,
    name: 'webhook-self-test',
    summary: 'Post a test message from this member, at the request of the leader.',
    body: { schema: z.strictObject({}), required: false },
    reply: {
      description: 'The result, even if the receiver has refused the message.',
      schema: testResult,
    },
    responses: { ...THROUGH_GATEWAY, 409: { description: 'There is no webhook.' } },
    examples: [{ name: 'there is no webhook', body: {}, status: 409 }],
    handle: async webhook => ((await webhook.setting()) === null ? NOT_SET : webhook.test()),
  }),
]
