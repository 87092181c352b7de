/**
 * Defines `raft-nginx rotate` and its subcommands `status`, `revoke`, `confirm` and `cancel`. A
 * rotation replaces the cluster's secrets after a host was stolen. The agents do the work; the
 * commands only start it and watch. Secrets that the cluster cannot replace itself are listed as
 * `left`, until the operator replaces them or confirms that they are new.
 *
 * A part is a group of secrets that the cluster replaces (see `EPILOGUE`). A kind is a group that
 * only the operator can replace, such as `tokens`. The exit status `unsettled` (3) means that
 * something remains to be done, or that no agent has answered.
 */

import { Argument, Option } from 'commander'
import { did, reportChange } from '../../cli/changes.ts'
import { type ClientRequest, jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { failure, nullIfUnsettled, unsettled, usageError } from '../../cli/command-error.ts'
import { type Context, joinLines, printResult, secondsOption } from '../../cli/context.ts'
import { waitFor } from '../../lib/os/wait.ts'
import { countOf, firstLines } from '../../lib/pure/format.ts'
import {
  type Item,
  KINDS,
  type Kind,
  PARTS,
  type Part,
  ROTATION_PATH,
  type RotationRequest,
  type RotationStatus,
} from '../../types/rotation.ts'

const POLL_MS = 400
const DEFAULT_WITHIN_MS = 60_000
/** After this long without progress, the command prints what the step is waiting for. */
const QUIET_MS = 3_000
const GET_STATUS = { method: 'GET', path: ROTATION_PATH, repeatable: true } as const

const PART_DESCRIPTIONS: Readonly<Record<Part, string>> = {
  ca: "the CA and the nodes' keys",
  'key-file': 'the key in certificates.key',
  account: 'the ACME account key',
  sites: 'the keys of the certificates that the cluster renews',
}

const ADVICE_AFTER_PART: Readonly<Partial<Record<Part, string>>> = {
  ca: 'Earlier join tokens are no longer valid. Contexts need the new fingerprint: "sudo raft-nginx context invite" prints it.',
  'key-file':
    'Save certificates.key again: new backups need its new key. It keeps the old keys, for old backups.',
}

const EPILOGUE = `
Parts, in the order in which they are replaced:
  ca         the cluster's CA and the key of every node; join tokens end
  key-file   the key in certificates.key, which encrypts the private keys in the store
  account    the ACME account key
  sites      the key of each certificate that the cluster renews: all are ordered again

Remove a stolen host first. The agents do the work, and go on when this command ends or
a member crashes. Run it again to watch. Exit status 0 means that everything is replaced,
and 3 that something is left; the output says what, and why.`

interface Options {
  readonly revoke?: boolean
  readonly restart?: boolean
  readonly confirm?: Kind[]
  readonly within: number
}

export function addRotateCommands(program: Command): void {
  const rotate = program
    .command('rotate')
    .description('replace the secrets that a host could know, while the cluster serves')
    .addArgument(new Argument('[part...]', 'default: all').choices(PARTS))
    .suggests(PARTS)
    .option('--revoke', 'revoke the replaced certificates of sites, once no gateway serves them')
    .option('--restart', 'start again from the first step, even if a rotation is running')
    .addOption(
      new Option('--confirm <kind...>', 'you have replaced these since the theft').choices(KINDS),
    )
    .addOption(
      secondsOption(
        '--within <seconds>',
        'stop watching after this long without progress',
        DEFAULT_WITHIN_MS,
      ),
    )
    .examples(
      'sudo raft-nginx remove gw3 && sudo raft-nginx rotate --revoke',
      'sudo raft-nginx rotate key-file account --preview',
    )
    .addHelpText('after', EPILOGUE)
    .writes(startRotation)
  rotate
    .command('status')
    .description('what the last rotation has replaced, and what is left')
    .reads(async context => {
      const status = await requestStatus(context, GET_STATUS)
      printResult(context, status, statusLines(status))
      requireComplete(status)
    })
  rotate
    .command('revoke')
    .description('revoke the certificates of sites that a rotation has replaced')
    .writes(context => revoke(context, rotate.opts<Options>()))
  rotate
    .command('confirm')
    .description(
      'confirm that secrets which a rotation did not replace were created after the theft',
    )
    .addArgument(new Argument('<kind...>', 'as "rotate status" names it').choices(KINDS))
    .suggests(KINDS)
    .writes(confirm)
  rotate
    .command('cancel')
    .description('stop the rotation under way; replaced secrets stay replaced')
    .writes(cancel)
}

async function startRotation(context: Context, parts: Part[], options: Options): Promise<void> {
  const { revoke = false, restart = false, confirm = [] } = options
  if (revoke && parts.length > 0 && !parts.includes('sites')) {
    throw usageError('--revoke needs "sites" among the parts to rotate')
  }
  const request: RotationRequest = { ...(parts.length > 0 && { parts }), revoke, restart, confirm }
  if (context.preview) return preview(context, request)

  // A named context is a saved connection to a remote cluster, which trusts only the current CA.
  if (context.contextName !== null && (parts.length === 0 || parts.includes('ca'))) {
    context.stderr.write(
      'this context stops working when the CA is replaced: follow the rotation on a voter\n',
    )
  }

  const post = jsonRequest('POST', ROTATION_PATH, request)
  const status = await requestStatus(context, { ...post, repeatable: true })
  // `isResumed` means that the request has joined a rotation that was already running.
  if (status.isResumed) context.stderr.write(`${resumedLine(status)}\n`)
  return watchRotation(context, status, options)
}

async function preview(context: Context, request: RotationRequest): Promise<void> {
  const path = `${ROTATION_PATH}?preview=${encodeURIComponent(JSON.stringify(request))}`
  const status = await requestStatus(context, { ...GET_STATUS, path })
  const toReplace = status.parts.filter(({ isReplaced }) => !isReplaced)
  const summary = [
    ...(status.isResumed ? [resumedLine(status)] : []),
    ...toReplace.map(({ name }) => `${did(context, 'replace')} ${PART_DESCRIPTIONS[name]}`),
    ...(request.revoke ? [`${did(context, 'revoke')} the replaced certificates`] : []),
    membersLine(status),
    ...itemLines('would leave', status.left),
  ]
  reportChange(context, { summary, json: status })
}

async function revoke(context: Context, options: Options): Promise<void> {
  if (!context.preview) {
    const request = { method: 'POST', path: `${ROTATION_PATH}/revoke`, repeatable: true } as const
    return watchRotation(context, await requestStatus(context, request), options)
  }
  const status = await requestStatus(context, GET_STATUS)
  const summary = [`would revoke ${countOf(status.revocable, 'replaced certificate')}`]
  reportChange(context, { summary, json: status })
}

async function confirm(context: Context, kinds: Kind[]): Promise<void> {
  const post = { ...jsonRequest('POST', `${ROTATION_PATH}/confirm`, { kinds }), repeatable: true }
  const status = await requestStatus(context, context.preview ? GET_STATUS : post)
  if (status.state === 'none')
    throw failure('no secrets have been replaced: run "raft-nginx rotate" first')
  const line = `${context.preview ? 'would record' : 'recorded'} that these are newer than the theft: ${kinds.join(', ')}`
  reportChange(context, {
    summary: context.preview ? [line] : [line, ...statusLines(status)],
    json: status,
  })
  if (!context.preview) requireComplete(status)
}

async function cancel(context: Context): Promise<void> {
  const request = context.preview ? GET_STATUS : ({ ...GET_STATUS, method: 'DELETE' } as const)
  const status = await requestStatus(context, { ...request, repeatable: context.preview })
  if (context.preview && status.state !== 'running') throw failure('no rotation is under way')
  const summary = [`${did(context, 'stop')} the rotation that began at ${status.since}`]
  reportChange(context, { summary, json: status })
}

/**
 * Polls until the rotation has ended, or has made no progress for `within` ms. Then prints the
 * result. Polling continues while the agents are unavailable.
 */
async function watchRotation(
  context: Context,
  first: RotationStatus,
  { within }: Options,
): Promise<void> {
  let last = first
  let progressMs = 0
  let hasPrintedWait = false
  let fewestWaiting = Number.POSITIVE_INFINITY

  // The rotation has made progress if it has reached a new step, or if the list of things that
  // the step waits for is shorter than at any earlier poll of this step.
  const waitMs = (next: RotationStatus, waitedMs: number): number => {
    const isNewStep = next.step !== last.step || next.since !== last.since
    const waitingCount = next.waiting.length || Number.POSITIVE_INFINITY
    if (isNewStep || waitingCount < fewestWaiting) {
      progressMs = waitedMs
      fewestWaiting = waitingCount
    }
    if (isNewStep) hasPrintedWait = false
    last = next

    if (!hasPrintedWait && next.waiting.length > 0 && waitedMs - progressMs > QUIET_MS) {
      context.stderr.write(`${joinLines(itemLines('waiting for', next.waiting))}\n`)
      hasPrintedWait = true
    }
    return next.state === 'running' ? progressMs + within : 0
  }
  const read = () => requestStatus(context, GET_STATUS).catch(nullIfUnsettled)
  const status = await waitFor({ first, read, waitMs, pollMs: POLL_MS })

  reportChange(context, { summary: statusLines(status), json: status })
  requireComplete(status)
}

async function requestStatus({ client }: Context, request: ClientRequest): Promise<RotationStatus> {
  return parseBody<RotationStatus>(await client.expect(request))
}

/** Sets the exit status: throws unless the rotation has ended and no secret is left. */
function requireComplete({ state, left }: RotationStatus): void {
  if (state === 'running') {
    throw unsettled(
      'not everything is replaced yet. The rotation continues: see "raft-nginx rotate status"',
    )
  }
  if (state === 'cancelled') throw unsettled('the rotation was cancelled')
  if (left.length > 0)
    throw unsettled(
      'the cluster has replaced all that it can; replace the remaining secrets yourself',
    )
}

function resumedLine({ since }: RotationStatus): string {
  return `the rotation that began at ${since} is still running; --restart begins a new one`
}

/**
 * Lists the members that get the new secrets. The operator can then notice if a stolen host was
 * never removed, or has joined again.
 */
function membersLine({ members }: RotationStatus): string {
  return `the new secrets are for the members ${members.join(', ')}`
}

function statusLines(status: RotationStatus): string[] {
  const { state, since, step, parts, waiting, left, revocable } = status
  if (state === 'none') return ['no secrets have been replaced']
  const replaced = parts.filter(({ isReplaced }) => isReplaced)
  const revokeHint = `${countOf(revocable, 'replaced certificate')} can still be used by whoever has the old key. To revoke: raft-nginx rotate revoke`
  return [
    `rotation of ${since}: ${step === null ? state : `at the step ${step}`}`,
    ...parts.map(
      ({ name, isReplaced }) =>
        `${isReplaced ? '' : 'not yet '}replaced ${PART_DESCRIPTIONS[name]}`,
    ),
    membersLine(status),
    ...itemLines('waiting for', waiting),
    ...itemLines('left:', left),
    ...replaced.flatMap(({ name }) => ADVICE_AFTER_PART[name] ?? []),
    ...(revocable > 0 ? [revokeHint] : []),
  ]
}

function itemLines(label: string, items: readonly Item[]): string[] {
  const lines = items.map(({ what, why }) => `${label} ${what}: ${why}`)
  return firstLines(lines, 30)
}
