/**
 * `--staged`, for all commands that write sites, pools or rules. The client holds the response to a staged write back until its
 * rollout is completed. So a command goes on as after any other write, and knows nothing of stages.
 */
import { InvalidArgumentError, Option, type OptionValues } from 'commander'
import type { AroundWrite } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { usageError } from '../../../cli/command-error.ts'
import { type Context, parseList, parseSeconds } from '../../../cli/context.ts'
import { parsedOrNull } from '../../../lib/parsed-or-null.ts'
import { POLICIES } from '../../../model/gateways/policies.ts'
import {
  probeUrl,
  SIGNALS,
  type Signal,
  STAGING_HEADER,
  type Staging,
} from '../../../model/rollouts/api-types.ts'
import { type Finding, messagesOf } from '../../../model/rules/guards.ts'
import { awaitCompleted, follow, readRollouts, requireCompleted } from './follow.ts'
import { stateText } from './text.ts'

/** Commands among the sites and rules whose writes are never staged. */
const AT_ONCE = ['purge', 'gateway', 'compile', 'register', 'deregister']
const HINT = 'With --staged the change goes to one gateway first: see "raft-nginx rollout --help".'

/** @param groups the commands of sites, pools and rules */
export function addStagingOptions(program: Command, groups: readonly Command[]): void {
  const option = (flags: string, description: string): Option =>
    new Option(flags, description).helpGroup('Options for staged changes:')
  const detail = (flags: string, description: string): Option =>
    option(flags, `with --staged: ${description}`)
  program
    .addOption(option('--staged', 'send a change to one gateway, then to a tenth, then to all'))
    .addOption(option('--no-staged', 'send it to all at once, even if stages are the default'))
    .addOption(
      detail('--stage-time <seconds>', 'how long each stage is watched').argParser(parseSeconds),
    )
    .addOption(detail('--stage-first <gateway>', 'the gateway of the first stage'))
    .addOption(
      detail(
        '--stage-probe <url>',
        'a URL that must respond with a status below 400; repeatable',
      ).argParser(parseProbe),
    )
    .addOption(
      detail('--stage-expect <list>', `intended differences: ${SIGNALS.join(', ')}`).argParser(
        parseSignals,
      ),
    )
  const stageable = new Set<unknown>(groups.flatMap(writersOf))
  for (const command of groups.flatMap(writersOf)) command.addHelpText('after', `\n${HINT}`)
  program.hook('preAction', (_, command) => {
    if (stageable.has(command) || !stagingOf(program.opts())?.staged) return
    const hint = command.parent?.name() === 'config-sync' ? '; nginx files have --canary' : ''
    throw usageError(`this command does not support --staged${hint}`)
  })
}

function writersOf(command: Command): Command[] {
  if (AT_ONCE.includes(command.name())) return []
  return [
    ...(command.effect === 'writes' ? [command] : []),
    ...command.subcommands.flatMap(writersOf),
  ]
}

function parseProbe(text: string, earlier: readonly string[] = []): readonly string[] {
  if (probeUrl.safeParse(text).success) return [...earlier, text]
  throw new InvalidArgumentError('It must be an http:// or https:// URL.')
}

function parseSignals(text: string, earlier: readonly string[] = []): readonly string[] {
  const all = parseList(text, earlier)
  if (all.every(word => SIGNALS.includes(word as Signal))) return all
  throw new InvalidArgumentError(`It must be one or more of ${SIGNALS.join(', ')}.`)
}

/** Returns null if the cluster's default decides. */
function stagingOf(options: OptionValues): Staging | null {
  const { staged, stageTime, stageFirst: first, stageProbe: probes, stageExpect: expect } = options
  const details = { seconds: stageTime && stageTime / 1000, first, probes, expect }
  if (Object.values(details).every(value => value === undefined))
    return staged === undefined ? null : { staged }
  if (staged === false) throw usageError('--no-staged cannot be combined with a --stage-… option')
  return { staged: true, ...details }
}

/** @param options the program's global options */
export function stagedWrites(
  options: OptionValues,
  output: Pick<Context, 'stderr' | 'json'>,
): AroundWrite {
  const staging = stagingOf(options)
  const header = staging && { [STAGING_HEADER]: encodeURIComponent(JSON.stringify(staging)) }
  const { preview } = options
  if (preview && staging?.staged && !output.json)
    output.stderr.write('without --preview, the change would go out in stages\n')
  let isChecked = false
  return async (client, request, send) => {
    const follower = { ...output, client }
    // An older agent would ignore the header, and send the change to everybody.
    if (staging?.staged && !isChecked) await readRollouts(follower)
    isChecked = true
    const answer = await send({ ...request, headers: { ...request.headers, ...header } })
    const staged = answer.status === 200 ? rolloutIn(answer.body) : null
    if (staged === null || preview) return answer
    const { id, warnings } = staged
    const say = (line: string) => output.json || output.stderr.write(`rollout ${id}: ${line}\n`)
    say('the change goes out in stages, even if this command ends')
    // Warnings are printed now, because the command gets the response too late for an abort, and
    // not at all after a withdrawal.
    for (const warning of warnings) say(`before it is stored: ${warning}`)
    const ended = await follow(follower, id)
    await requireCompleted(follower, ended)
    await awaitCompleted(follower, ended, POLICIES.stagedWrite)
    say(stateText(ended))
    return answer
  }
}

interface Written {
  readonly rollout?: unknown
  readonly findings?: readonly Finding[]
  /** The reply to a write of a site has its warnings here. */
  readonly warnings?: readonly string[]
  /** The reply to an import has the other fields here. */
  readonly counts?: Written
}

function rolloutIn(body: Buffer): { id: number; warnings: readonly string[] } | null {
  if (!body.includes('"rollout"')) return null
  const json = parsedOrNull(() => JSON.parse(body.toString()) as Written)
  const id = json?.rollout ?? json?.counts?.rollout
  const findings = json?.findings ?? json?.counts?.findings ?? []
  const warnings = json?.warnings ?? messagesOf(findings)
  return typeof id === 'number' ? { id, warnings } : null
}
