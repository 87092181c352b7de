/**
 * The HTTP routes below `/v1/webhook`. `raft-nginx webhook` uses them to set, show, test and remove
 * the URL to which the fleet's problems are posted. The two routes below `SELF_PATH` are for
 * requests between voters. `webhook.ts` has the overview.
 *
 * Each change gets an entry in the cluster's history, which shows a random id in place of the URL.
 */

import { randomBytes } from 'node:crypto'
import { z } from 'zod'
import { waitFor } from '../../../lib/os/wait.ts'
import { durationText } from '../../../lib/pure/duration.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { GatewayResponse } from '../../../platform/gather/topic.ts'
import { recordChange } from '../../../platform/history/record.ts'
import { THROUGH_GATEWAY } from '../../../platform/http/operation.ts'
import { originOf } from '../../../platform/http/origin.ts'
import { type Refusal, refuse } from '../../../platform/http/reply.ts'
import { FOR_ADMINS, FOR_MONITORS, type RouteOf, route } from '../../../platform/http/route.ts'
import { StoreKey } from '../../../platform/key-file.ts'
import type { Origin } from '../../../types/changes.ts'
import {
  DELAY_MS,
  SELF_PATH,
  SELF_TEST_PATH,
  TEST_PATH,
  testRequest,
  testResult,
  testResults,
  urlFault,
  type VoterState,
  voterState,
  WEBHOOK_PATH,
  type WebhookChanged,
  type WebhookRequest,
  webhookChanged,
  webhookRequest,
  webhookStatus,
} from './api-types.ts'
import { POSTED, SETTING, type Setting } from './stored.ts'
import type { Webhook } from './webhook.ts'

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

/** How long `webhook set` waits for the voters to fetch the key that decrypts the URL. */
const KEY_WAIT_MS = 5_000
const POLL_MS = 200

/**
 * Stores a new URL or delay. If the request leaves out the URL or the delay, the stored value is
 * kept.
 */
async function setWebhook(
  webhook: Webhook,
  { url, delayMs }: WebhookRequest,
  origin: Origin,
): Promise<WebhookChanged | Refusal> {
  const before = await webhook.setting()
  const fault = url === undefined ? null : urlFault(url)
  if (fault !== null) return refuse(400, 'BAD_BODY', `${fault}; nothing was changed`)

  const isNewUrl = url !== undefined && new URL(url).href !== (await webhook.url())?.href
  let encrypted: Omit<Setting, 'delayMs'> | null = before
  try {
    if (isNewUrl) encrypted = await encryptUrl(url, webhook)
  } catch (error) {
    return refuse(409, 'BAD_CHANGE', `cannot encrypt the URL: ${messageOf(error)}`)
  }
  if (encrypted === null) return refuse(400, 'BAD_BODY', 'there is no webhook yet, so give its URL')

  // `DELAY_MS.usual` is the default delay.
  const after = { ...encrypted, delayMs: delayMs ?? before?.delayMs ?? DELAY_MS.usual }
  const isSame = !isNewUrl && after.delayMs === before?.delayMs
  if (!isSame) await store(webhook, origin, before, after)

  const change = before === null ? 'added' : 'changed'
  const result = isSame ? 'unchanged' : change
  return { result, warnings: await voterWarnings(webhook, after.urlId) }
}

async function removeWebhook(webhook: Webhook, origin: Origin): Promise<WebhookChanged> {
  const before = await webhook.setting()
  if (before === null) return { result: 'unchanged', warnings: [] }
  await store(webhook, origin, before, null)
  return { result: 'removed', warnings: [] }
}

async function encryptUrl(url: string, { agent }: Webhook): Promise<Omit<Setting, 'delayMs'>> {
  // `ownKey` returns the first key of the file, and creates one if there is none.
  const key = new StoreKey(await agent.store.call('ownKey'))
  return { urlId: randomBytes(4).toString('hex'), keyId: key.id, encryptedUrl: key.encrypt(url) }
}

/** Stores or removes the setting, and adds an entry to the history of changes. */
async function store(
  { agent }: Webhook,
  origin: Origin,
  before: Setting | null,
  after: Setting | null,
): Promise<void> {
  const shown = (setting: Setting | null) =>
    setting && { url: `(secret ${setting.urlId})`, delay: durationText(setting.delayMs) }
  const objects = [{ kind: 'webhook', id: 'cluster', before: shown(before), after: shown(after) }]
  const summary = `${after === null ? 'removed' : 'set'} the webhook`
  const operations = after ? [SETTING.set('', after)] : [SETTING.delete(''), POSTED.delete('')]
  await recordChange(agent.node, { origin, objects, summary }, operations)
}

/**
 * Returns a warning for each voter that cannot post. Every voter must be able to post, because it
 * may become the leader, or may have to report that there is no leader.
 */
async function voterWarnings(webhook: Webhook, urlId: string): Promise<string[]> {
  // This member is among the voters that are asked, and counts as able to post only after it has
  // decrypted the URL. `url()` decrypts it.
  await webhook.url()
  // Each voter responds with the id of the URL that it has decrypted.
  const read = async () => (await webhook.askVoters()).filter(({ value }) => value?.urlId !== urlId)
  const unable = await waitFor({
    startedAt: performance.now(),
    first: await read(),
    read,
    // A voter that responds without the new id may still be fetching the key. One that does not respond is not awaited.
    waitMs: voters => (voters.some(({ silence }) => silence === null) ? KEY_WAIT_MS : 0),
    pollMs: POLL_MS,
  })
  return unable.map(warningOf)
}

function warningOf({ nodes: [node], silence }: GatewayResponse<VoterState, never>): string {
  if (silence === null)
    return `${node} cannot post to the webhook yet, because it lacks the key that decrypts the webhook's URL; see "raft-nginx status"`
  return `could not check whether ${node} can post to the webhook: ${silence.detail}`
}
