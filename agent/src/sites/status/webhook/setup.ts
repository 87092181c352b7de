/**
 * Carries out `raft-nginx webhook set` and `webhook remove` on the leader, for routes.ts. The stored setting has the
 * encrypted URL, and the delay: the time that an urgent problem must last before it is posted. The key that encrypts
 * the URL is not in the replicated store, but in the leader's local key file. The other voters fetch the key from a
 * member that has it. Each change gets an entry in the cluster's history, which shows a random id in place of the URL.
 */
import { randomBytes } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import { durationText } from '../../../lib/pure/duration.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { GatewayResponse } from '../../../platform/gather/topic.ts'
import { recordChange } from '../../../platform/history/record.ts'
import { type Refusal, refuse } from '../../../platform/http/reply.ts'
import { StoreKey } from '../../../platform/key-file.ts'
import type { Origin } from '../../../types/changes.ts'
import { DELAY_MS, type VoterState, type WebhookChanged, type WebhookRequest } from './api-types.ts'
import { POSTED, SETTING, type Setting } from './stored.ts'
import { urlFault } from './url.ts'
import type { Webhook } from './webhook.ts'

/** How long `webhook set` waits for the voters to fetch the key that decrypts the URL. */
const KEY_WAIT_MS = 5_000
const POLL_MS = 200

/**
 * Stores a new URL or delay. If the request leaves out the URL or the delay, the stored value is
 * kept.
 */
export async function setWebhook(
  webhook: Webhook,
  { url, delayMs }: WebhookRequest,
  origin: Origin,
): Promise<WebhookChanged | Refusal> {
  const { node } = webhook.agent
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
  if (!isSame)
    await recordChange(node, historyEntryOf(origin, before, after), [SETTING.set('', after)])

  const change = before === null ? 'added' : 'changed'
  const result = isSame ? 'unchanged' : change
  return { result, warnings: await voterWarnings(webhook, after.urlId) }
}

export async function removeWebhook(webhook: Webhook, origin: Origin): Promise<WebhookChanged> {
  const before = await webhook.setting()
  if (before === null) return { result: 'unchanged', warnings: [] }
  // `POSTED` is the record of the problems that have been posted. Both records have the id `''`.
  const operations = [SETTING.delete(''), POSTED.delete('')]
  await recordChange(webhook.agent.node, historyEntryOf(origin, before, null), operations)
  return { result: 'removed', warnings: [] }
}

async function encryptUrl(url: string, { agent }: Webhook): Promise<Omit<Setting, 'delayMs'>> {
  // `ownKey` returns the first key of the file, and creates one if there is none.
  const key = new StoreKey(await agent.store.call('ownKey'))
  return { urlId: randomBytes(4).toString('hex'), keyId: key.id, encryptedUrl: key.encrypt(url) }
}

/** Returns the entry for the change history, with the URL's id in place of the URL. */
function historyEntryOf(
  origin: Origin,
  before: Setting | null,
  after: Setting | null,
): Parameters<typeof recordChange>[1] {
  const shown = (setting: Setting | null) =>
    setting && { url: `(secret ${setting.urlId})`, delay: durationText(setting.delayMs) }
  const objects = [{ kind: 'webhook', id: 'cluster', before: shown(before), after: shown(after) }]
  return { origin, objects, summary: `${after === null ? 'removed' : 'set'} the webhook` }
}

/**
 * Returns a warning for each voter that cannot post. Every voter must be able to post, because it
 * may become the leader, or may have to report that there is no leader.
 */
async function voterWarnings(webhook: Webhook, urlId: string): Promise<string[]> {
  const deadline = performance.now() + KEY_WAIT_MS
  // This member is among the voters that are asked, and counts as able to post only after it has
  // decrypted the URL. `url()` decrypts it.
  await webhook.url()
  for (;;) {
    // Each voter responds with the id of the URL that it has decrypted.
    const unable = (await webhook.askVoters()).filter(({ value }) => value?.urlId !== urlId)
    // A voter that responds without the new id may still be fetching the key, so it is asked again. The loop does not
    // wait for a voter that does not respond at all. For such a voter, `silence` has the reason.
    const isFinal = unable.every(({ silence }) => silence !== null)
    if (isFinal || performance.now() >= deadline) return unable.map(warningOf)
    await pause(POLL_MS)
  }
}

function warningOf({ nodes: [node], silence }: GatewayResponse<VoterState, never>): string {
  if (silence === null)
    return `${node} cannot post to the webhook yet, because it lacks the key that decrypts the webhook's URL; see "raft-nginx status"`
  return `could not check whether ${node} can post to the webhook: ${silence.detail}`
}
