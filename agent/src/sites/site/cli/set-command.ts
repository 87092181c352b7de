/**
 * The command `raft-nginx site set`. It reads the stored site, applies the flags to it (edit.ts),
 * and asks the leader to write the result. It repeats these steps if somebody else has changed the
 * site meanwhile, or if the new backends do not respond yet. Then it waits for the gateways and the
 * certificate, and prints the site's status.
 */

import { randomInt } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import { confirmLosses, YES_OPTION } from '../../../cli/ask.ts'
import { did, reportChange } from '../../../cli/changes.ts'
import type { Command } from '../../../cli/command.ts'
import { CommandError, EXIT, failure, usageError } from '../../../cli/command-error.ts'
import { type Context, parseSeconds } from '../../../cli/context.ts'
import { inheritedLines } from '../../changes/cli/confirm.ts'
import { readInput } from '../../changes/cli/input.ts'
import { withInheritanceStated } from '../../model/sites/access.ts'
import type { SiteChanged } from '../../model/sites/api-types.ts'
import type { AccountBinding } from '../../model/sites/certificate.ts'
import { commandLine } from '../../model/sites/command-words.ts'
import { locationsOf } from '../../model/sites/parts.ts'
import type { SiteSpec } from '../../model/sites/site.ts'
import { editSpec } from './edit.ts'
import { addSiteFlags, type FlagStep, readInputs } from './options.ts'
import { siteStatusLines } from './report.ts'
import {
  parseName,
  readSite,
  UnresponsiveBackendsError,
  warningLines,
  writeSite,
} from './requests.ts'
import { awaitGateways, awaitSites, awaitTlsPorts, requireActive } from './wait.ts'

interface Options {
  readonly force?: boolean
  /** Timeout in ms. */
  readonly wait?: number
  readonly eabKid?: string
  readonly eabKeyFile?: string
}

/** What the user has asked for. */
interface SiteEdit {
  readonly name: string
  readonly aliases: readonly string[]
  /** The flags with their values, in the order of the command line. */
  readonly steps: readonly FlagStep[]
  /** Steps that are applied first if the site is new. */
  readonly defaults: readonly FlagStep[]
  /** The external account binding for an ACME CA, from `--eab-kid` and `--eab-key-file`. */
  readonly binding: AccountBinding | undefined
}

/** The default of `--wait` for new backends that do not respond yet. */
const BACKENDS_WAIT_MS = 10_000
/** The pause between two attempts while the new backends do not respond. */
const PAUSE_MS = 250
const CONFLICTS_MAX = 20
const LINE_CHARS_MAX = 140

export function addSetCommand(parent: Command): void {
  const command = parent
    .command('set')
    .alias('add')
    .description('create a site, or change the given options; returns when every gateway serves it')
    .argument('<name>', 'its first name, such as shop.example or *.shop.example')
    .argument('[alias...]', 'all its other names')
    .option(
      '--wait <seconds>',
      'longest wait for new backends that replace working ones (default: 10), and for gateways and certificates (120)',
      parseSeconds,
    )
    .option('--force', 'replace working backends even if the new ones do not answer')
    .option(...YES_OPTION)
    .option('--eab-kid <id>', 'external account binding, if the CA demands one')
    .option('--eab-key-file <file>', 'its key')
  const takeSteps = addSiteFlags(command)
  command
    .countsFromNow('for')
    .addHelpText(
      'after',
      '\n--no-NAME is --NAME off. The exit status is 3 if the site is stored, but a gateway or the certificate is missing.',
    )
    .examples(
      'raft-nginx site set shop.example --to 10.0.0.8:80',
      'raft-nginx site set shop.example www.shop.example --to 10.0.0.8:80 10.0.0.9:80 --check /health',
      'raft-nginx site set blog.example --directory /srv/blog --php unix:/run/php/php-fpm.sock',
      'raft-nginx site set shop.example --path /api --to :3000 --strip --path /login --limit 5/m',
      'raft-nginx site set shop.example --maintenance --unset limit',
    )
    .writes(async (context: Context, first: string, others: string[], options: Options) => {
      const given = takeSteps()
      const name = parseName(first)
      const aliases = [...new Set(others.map(parseAlias))].filter(alias => alias !== name)
      // A new site whose name is typed as `http://…` gets no TLS.
      const defaults: FlagStep[] = /^http:\/\//i.test(first) ? [['tls', 'off']] : []
      const binding = await readAccountBinding(context, options)
      const steps = await readInputs(context, given)
      const changed = await writeWithRetries(
        context,
        { name, aliases, steps, defaults, binding },
        options,
      )
      await awaitAndReport(context, changed, options)
    })
}

function parseAlias(text: string): string {
  if (/^(?:\w+:\/\/)?[\w.-]*:\d+\/?$/.test(text))
    throw usageError(
      `${text} has a port, so it cannot be a site's name; for a backend write --to ${text}`,
    )
  return parseName(text)
}

async function readAccountBinding(
  context: Context,
  { eabKid, eabKeyFile }: Options,
): Promise<AccountBinding | undefined> {
  if (eabKid === undefined && eabKeyFile === undefined) return undefined
  if (eabKid === undefined || eabKeyFile === undefined)
    throw usageError('--eab-kid and --eab-key-file must be given together')
  return { kid: eabKid, hmacKey: await readInput(context, eabKeyFile, text => text.trim()) }
}

/**
 * Repeats the write after a conflict with another writer, and while new backends do not respond.
 */
async function writeWithRetries(
  context: Context,
  edit: SiteEdit,
  options: Options,
): Promise<SiteChanged> {
  const waitMs = context.preview ? 0 : (options.wait ?? BACKENDS_WAIT_MS)
  const end = performance.now() + waitMs
  for (let conflicts = 0, waits = 0; ;) {
    const isFirst = conflicts + waits === 0
    const mayWait = performance.now() < end
    const result = await editAndWriteOnce(context, edit, { ...options, mayWait, isFirst }).catch(
      (error: unknown) => {
        if (error instanceof CommandError && error.status === 409) return error
        throw error
      },
    )
    if (!(result instanceof CommandError)) return result

    if (result.code === 'CONFLICT' && ++conflicts < CONFLICTS_MAX) {
      // A random and growing pause keeps two writers from colliding again.
      await pause(randomInt(20 * conflicts))
      continue
    }

    if (!(result instanceof UnresponsiveBackendsError)) throw result
    await pauseForBackends(context, result, {
      isOver: !mayWait,
      isFirst: waits++ === 0,
      waitMs,
    })
  }
}

/** Pauses before the next attempt, or throws if the time to wait for the backends is over. */
async function pauseForBackends(
  context: Context,
  { message, code, finding }: UnresponsiveBackendsError,
  {
    isOver,
    isFirst,
    waitMs,
  }: { readonly isOver: boolean; readonly isFirst: boolean; readonly waitMs: number },
): Promise<void> {
  const remedy = 'Fix this, wait longer with --wait, or add --force'
  if (isOver) throw new CommandError(EXIT.failed, `${message}. ${remedy}`, { status: 409, code })
  if (isFirst && !context.json)
    context.stderr.write(`waiting up to ${waitMs / 1000} s: ${finding}\n`)
  await pause(PAUSE_MS)
}

/**
 * Reads, edits and writes the site once. The write fails with a conflict if somebody else has
 * changed the site since the read.
 */
async function editAndWriteOnce(
  context: Context,
  edit: SiteEdit,
  options: Options & { readonly mayWait: boolean; readonly isFirst: boolean },
): Promise<SiteChanged> {
  const { mayWait, isFirst, force } = options
  const { name, aliases, steps, defaults, binding } = edit
  const old = await readSite(context, name)
  if (old !== null && old.name !== name)
    throw failure(
      `${name} is a name of the site ${old.name}: change that site, or first remove the name from it`,
    )

  const edited = editSpec(old?.spec ?? {}, aliases, old ? steps : [...defaults, ...steps])
  // A site keeps its defaults if the spec has none, so `--unset defaults` must name the new ones.
  const spec = old?.spec.defaults === undefined ? edited : { defaults: '1.4', ...edited }
  // Only the first attempt may ask the user for a confirmation.
  if (isFirst && 'expires' in spec && old !== null && old.spec.expires === undefined)
    await confirmLosses(context, [`the whole site ${name} will be removed at ${spec.expires}`])
  // A leader of 1.8.0 must refuse a path that it would make more open than it was typed.
  const stated = withInheritanceStated<SiteSpec>(spec, old?.spec)
  // `index` is the log index of the version that was read, or 0 for a new site.
  return writeSite(context, name, { spec: stated, index: old?.index ?? 0, force, binding }, mayWait)
}

/** Waits for the site and prints its status. Throws unless the site is active on all gateways. */
async function awaitAndReport(
  context: Context,
  changed: SiteChanged,
  { wait }: Options,
): Promise<void> {
  const { name, before } = changed
  const { preview } = context
  if (changed.site === null) throw failure(`the site ${name} was removed meanwhile`)
  const [status] = preview ? [] : await awaitSites(context, [name], wait, [changed.site])
  // The state of the pools is taken from the leader's response, because the leader has just probed
  // the backends.
  const site = { ...changed.site, ...status, pools: changed.site.pools }

  const undo =
    !preview && before && removesBackend(before, site.spec)
      ? [`to undo this: ${commandLine(name, before, site.spec)}`]
      : []
  const summary = [
    ...headlineOf(context, changed),
    ...siteStatusLines(site, { isPreview: preview }),
    ...undo,
  ]
  if (!context.json) context.checks.warn(warningLines(changed))
  const isNewlyServed = changed.result === 'added' && !preview && site.gateways.serving > 0
  if (isNewlyServed && !context.json) context.checks.warn(await inheritedLines(context))
  reportChange(context, {
    summary,
    // `lacking` lists the gateways that do not serve the change yet.
    json: { ...changed, site, lacking: preview ? [] : site.gateways.lacking },
  })

  if (preview) return
  requireActive([site])

  // If `awaitSites` had nothing to wait for, it returned the status from the leader's response
  // without asking the gateways. But if a backend is given by host name, a gateway may not have
  // received that backend's addresses yet. So the gateways are asked now.
  if (status === changed.site) await awaitGateways(context, changed)
  await awaitTlsPorts(context, [[before, site.spec]])
}

/** Returns the first lines of the output, which list the changes. They share a line if they fit. */
function headlineOf(context: Context, { name, result, changes }: SiteChanged): string[] {
  if (result === 'unchanged') return [`unchanged: site ${name}`]
  const head = `${did(context, result === 'added' ? 'add' : 'change')} site ${name}`
  const line = changes.length === 0 ? head : `${head}: ${changes.join(', ')}`
  return line.length <= LINE_CHARS_MAX
    ? [line]
    : [`${head}:`, ...changes.map(change => `  ${change}`)]
}

/** Returns true if the change removes a backend, in which case the output shows how to undo it. */
function removesBackend(before: SiteSpec, after: SiteSpec): boolean {
  const backendsOf = (spec: SiteSpec): string[] =>
    locationsOf(spec).flatMap(([, { to = [], php = [], backup = [] }]) =>
      [...to, ...php, ...backup].map(backendWithWeight => backendWithWeight.replace(/\*\d+$/, '')),
    )
  const kept = backendsOf(after)
  return backendsOf(before).some(backend => !kept.includes(backend))
}
