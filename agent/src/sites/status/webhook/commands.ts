/**
 * The command `raft-nginx webhook`, with `set`, `test`, `show` and `remove`. The cluster posts a
 * message to the webhook's URL, the "receiver", when a problem begins and when the problem ends.
 */

import { InvalidArgumentError } from 'commander'
import { readSecretLine } from '../../../cli/ask.ts'
import { did, reportChange } from '../../../cli/changes.ts'
import type { ClientRequest } from '../../../cli/client.ts'
import { jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import { type Context, printResult } from '../../../cli/context.ts'
import { durationText, parseDuration } from '../../../lib/pure/duration.ts'
import {
  DELAY_MS,
  TEST_PATH,
  type TestResults,
  urlFault,
  WEBHOOK_PATH,
  type WebhookChanged,
  type WebhookStatus,
} from './api-types.ts'

/** The timeout for requests in which the agent waits for the receiver or for the other voters. */
const SLOW_TIMEOUT_MS = 20_000
const NO_WEBHOOK = 'there is no webhook; add one with "raft-nginx webhook set"'

const SET_EPILOGUE = `
The URL is that of an incoming webhook of Slack or Mattermost, of Discord with /slack
at its end, or of an ntfy topic. It is stored encrypted, and never shown again.`

export function addWebhookCommands(program: Command): void {
  const parent = program
    .command('webhook')
    .description('post problems to Slack, Mattermost, Discord or ntfy')
  parent
    .command('set')
    .description('post each problem to a URL when it begins and when it ends')
    .argument('[url]', "the receiver's URL; - reads it from the terminal or standard input")
    .option(
      '--delay <duration>',
      'how long an urgent problem must last before it is posted (at first: 15s)',
      parseDelay,
    )
    .addHelpText('after', SET_EPILOGUE)
    .examples('raft-nginx webhook set -', 'raft-nginx webhook set --delay 1m')
    .writes(set)
    .refuseEmptyArguments()
  parent
    .command('test')
    .description('post a test message, and fail if the receiver does not accept it')
    .option('--every-voter', 'post one from each voter, not only from the leader')
    .examples('raft-nginx webhook test')
    .writes(test)
  parent
    .command('show')
    .description('show whether a webhook is set and works, and which posted problems are open')
    .examples('raft-nginx webhook show')
    .reads(show)
  parent
    .command('remove')
    .description('stop posting problems, and forget the URL')
    .examples('raft-nginx webhook remove')
    .writes(remove)
}

function parseDelay(text: string): number {
  const ms = parseDuration(text)
  if (ms !== null && ms >= DELAY_MS.min && ms <= DELAY_MS.max) return Math.round(ms)
  throw new InvalidArgumentError(
    `It must be a duration from ${durationText(DELAY_MS.min)} to ${durationText(DELAY_MS.max)}.`,
  )
}

function fetchStatus({ client }: Context): Promise<WebhookStatus> {
  return client.get(WEBHOOK_PATH)
}

/** Sends a request to the agent, with a timeout of at least `SLOW_TIMEOUT_MS`. */
async function sendSlowRequest<Reply>({ client }: Context, request: ClientRequest): Promise<Reply> {
  const slowClient = client.with({ timeoutMs: Math.max(client.timeoutMs, SLOW_TIMEOUT_MS) })
  return parseBody<Reply>(await slowClient.expect(request))
}

async function set(
  context: Context,
  urlArgument: string | undefined,
  { delay: delayMs }: { readonly delay?: number },
): Promise<void> {
  const url = urlArgument === '-' ? await readSecretLine(context, 'URL (not shown): ') : urlArgument
  const fault = url === undefined ? null : urlFault(url)
  if (fault !== null) throw usageError(fault)

  const before = await fetchStatus(context)
  if (url === undefined && (!before.isSet || delayMs === undefined))
    throw usageError("give the receiver's URL, or - to read it from standard input")

  const request = { ...jsonRequest('PUT', WEBHOOK_PATH, { url, delayMs }), repeatable: true }
  const changed = context.preview ? null : await sendSlowRequest<WebhookChanged>(context, request)
  for (const warning of changed?.warnings ?? []) context.stderr.write(`warning: ${warning}\n`)

  // `DELAY_MS.usual` is the default. `did` gives the verb's past tense, or "would set" in a
  // preview.
  const delay = durationText(delayMs ?? before.delayMs ?? DELAY_MS.usual)
  const line =
    changed?.result === 'unchanged'
      ? `unchanged: the webhook has this URL, and a delay of ${delay}`
      : `${did(context, 'set')} the webhook, with a delay of ${delay}; try it with "raft-nginx webhook test"`
  reportChange(context, { json: changed ?? {}, summary: [line] })
}

async function test(
  context: Context,
  { everyVoter }: { readonly everyVoter?: boolean },
): Promise<void> {
  if (!(await fetchStatus(context)).isSet) throw failure(NO_WEBHOOK)
  if (context.preview) return reportChange(context, { summary: ['would post a test message'] })

  const request = { ...jsonRequest('POST', TEST_PATH, { everyVoter }), repeatable: false }
  const { results } = await sendSlowRequest<TestResults>(context, request)

  const summary = results
    .filter(({ error }) => error === null)
    .map(({ node }) => `the receiver has accepted a test message from ${node}`)
  if (summary.length > 0 || context.json) reportChange(context, { json: { results }, summary })

  const errors = results
    .filter(({ error }) => error !== null)
    .map(({ node, error }) => `${node} cannot post to the webhook: ${error}`)
  if (errors.length > 0) throw failure(errors.join('\n'))
}

async function show(context: Context): Promise<void> {
  const status = await fetchStatus(context)
  // `problems` says why the cluster cannot post. Each `risk` describes one of these problems.
  const { isSet, delayMs, lastPostMs, open, problems } = status
  const lines = [
    `a webhook is set, with a delay of ${durationText(delayMs ?? 0)}; its URL is secret`,
    `last message about problems: ${lastPostMs === null ? 'none' : new Date(lastPostMs).toISOString()}`,
    ...open.map(id => `posted, and not ended: ${id}`),
    ...problems.flatMap(({ risk, remedy }) => [`problem: ${risk}`, `  ${remedy}`]),
  ]
  printResult(context, status, isSet ? lines : NO_WEBHOOK)
}

async function remove(context: Context): Promise<void> {
  const { isSet } = await fetchStatus(context)
  const request = { method: 'DELETE', path: WEBHOOK_PATH, repeatable: true } as const
  const changed = context.preview ? {} : await sendSlowRequest<WebhookChanged>(context, request)
  const line = isSet ? `${did(context, 'remove')} the webhook` : 'unchanged: there is no webhook'
  reportChange(context, { json: changed, summary: [line] })
}
