/**
 * Declares the flags of `site set`, most of which come from the table of site options, and records
 * them as steps in the order in which they were typed. The order matters, because `--path` selects
 * the path to which the following flags apply.
 *
 * `readInputs` then does the I/O for these steps, so that edit.ts needs none: it replaces a file
 * name by the file's content, asks for the password of each `--user`, and turns `--for 2h` into a
 * time.
 */

import { Option } from 'commander'
import { readSecretLines } from '../../../cli/ask.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { readInput } from '../../changes/cli/input.ts'
import { parseLifetime } from '../../changes/cli/kind-commands.ts'
import type { Flag } from '../../model/sites/options/option.ts'
import { FIELDS, type Field, FLAGS } from '../../model/sites/options/table.ts'

/** One flag with one of its values. The value of a switch is `on` or `off`. */
export type FlagStep = readonly [name: string, value: string]

const SWITCH = '[on|off]'

/** The flags that set no option themselves: they select a path, or remove paths and options. */
const SELECT_AND_REMOVE_FLAGS: readonly Flag[] = [
  [
    '--path <path>',
    'apply the following options to this path and all below it; / returns to the whole site',
  ],
  ['--exact-path <path>', 'like --path, but only for exactly this path'],
  [
    '--suffix <suffix...>',
    'apply the following options to paths with this suffix, such as .js, within the last --path',
  ],
  ['--pattern <regex>', 'like --suffix, for paths that match this regular expression'],
  ['--remove-path <path...>', 'remove paths, also such as "*.js,*.css" or "~REGEX in /api"'],
  [
    '--unset <option...>',
    'reset options to their defaults, such as: cache limit aliases header:NAME user:NAME',
  ],
]

/**
 * Flags that other products have, but `site set` does not. Each key is the advice that the error
 * message gives for these flags.
 */
const FOREIGN_FLAGS: Readonly<Record<string, readonly string[]>> = {
  'backends follow --to': ['upstream', 'backend', 'proxy', 'proxy-pass'],
  'files are served by --directory': ['root'],
  'WebSockets and HTTP/2 work without an option': ['websocket', 'websockets', 'http2'],
  'HTTPS is the default; see --tls': ['ssl', 'https', 'force-ssl'],
}

/** Groups the flags by heading: first the targets, then the options of a path, then the rest. */
function flagsByHeading(): Map<string, Flag[]> {
  const targets = FIELDS.filter(({ option }) => 'type' in option && option.target !== undefined)
  const others = FIELDS.filter(field => !targets.includes(field))
  const headings = new Map([
    ['Where requests go', [...targets.flatMap(flagsOf), ...SELECT_AND_REMOVE_FLAGS]],
  ])
  for (const field of [
    ...others.filter(({ top }) => top.scope !== 'site'),
    ...others.filter(({ top }) => top.scope === 'site'),
  ]) {
    // `group` is the section of the help that lists the option, and not a group of gateways.
    const { title, heading = title } = field.group
    headings.set(heading, [...(headings.get(heading) ?? []), ...flagsOf(field)])
  }
  return headings
}

/** Returns the flags of one option: its main flag, the `--no-` form, and its `otherFlags`. */
function flagsOf({ option }: Field): Flag[] {
  const { otherFlags = [] } = option
  if ('fields' in option || option.flag === null) return [...otherFlags]
  // `negation` is the help text of the `--no-` form, if the option has one.
  const { flag, help, negation } = option
  const own: Flag = [flag, option.default ? `${help} (default: ${option.default})` : help]
  if (negation === undefined) return [own, ...otherFlags]
  return [own, [flag.replace(/^--(\S+).*/, '--no-$1'), negation], ...otherFlags]
}

/**
 * Adds the flags to the command.
 * @returns a function that returns the flags that the user has typed, in their order. Each call
 * empties that list.
 */
export function addSiteFlags(command: Command): () => FlagStep[] {
  const steps: FlagStep[] = []
  const add = (option: Option): void => {
    const name = option.name().replace(/^no-/, '')
    command.addOption(option).on(`option:${option.name()}`, (value?: string | null) => {
      steps.push([name, option.negate ? 'off' : (value ?? 'on')])
    })
  }

  for (const [advice, names] of Object.entries(FOREIGN_FLAGS)) {
    for (const name of names) command.refusesOption(`--${name} [value]`, advice)
  }

  for (const [heading, options] of flagsByHeading()) {
    for (const [flags, text] of options) {
      const option = new Option(flags, text).helpGroup(`${heading}:`)
      add(option)
      if (flags.endsWith(SWITCH)) add(new Option(`--no-${option.name()}`).hideHelp())
    }
  }
  return () => steps.splice(0)
}

/**
 * Returns the steps with all files and passwords read. `--user NAME` becomes the step `password`
 * with the value `NAME:PASSWORD`.
 */
export async function readInputs(
  context: Context,
  steps: readonly FlagStep[],
): Promise<FlagStep[]> {
  const usersWithoutHash = steps.flatMap(([name, user]) =>
    name === 'user' && !user.includes(':') ? user : [],
  )
  const passwords = await readPasswords(context, [...new Set(usersWithoutHash)])
  const read: FlagStep[] = []
  for (const step of steps) read.push(...(await resolveStepInput(context, step, passwords)))
  return read
}

async function resolveStepInput(
  context: Context,
  step: FlagStep,
  passwords: ReadonlyMap<string, string>,
): Promise<FlagStep[]> {
  const [name, value] = step
  if (FLAGS.get(name)?.option.type.namesFile?.(value))
    return readInput(context, value, (text): FlagStep[] => [[name, text]])
  switch (name) {
    case 'for':
      return [['until', new Date(clusterClock.ms() + lifetimeOf(value)).toISOString()]]
    case 'htpasswd':
      return readInput(context, value, htpasswdToSteps)
    case 'user':
      if (passwords.has(value)) return [['password', `${value}:${passwords.get(value)}`]]
      // `NAME:HASH` is allowed on the command line, but `NAME:PASSWORD` is not.
      if (/^[^:]*:(?:\$\w+\$|\{S?SHA\})/.test(value)) return [step]
      throw usageError(
        `other users of this host could read a password in the command: write --user ${value.split(':')[0]}, and type the password or pipe it in. A hash needs single quotes`,
      )
    default:
      return [step]
  }
}

function lifetimeOf(text: string): number {
  try {
    return parseLifetime(text)
  } catch {
    throw usageError(`--for ${text} must be a duration from 1s to 3650d, such as 30m, 2h or 7d`)
  }
}

/** Converts an htpasswd file into steps that replace all users. */
function htpasswdToSteps(text: string): FlagStep[] {
  const users = text.split('\n').flatMap((line, index): FlagStep[] => {
    if (/^\s*(?:#|$)/.test(line)) return []
    // A third field is a comment.
    const [user, hash] = line.trim().split(':')
    if (!user || !hash) throw new Error(`line ${index + 1} is not NAME:HASH`)
    return [['user', `${user}:${hash}`]]
  })
  if (users.length === 0) throw new Error('it contains no user')
  return [['unset', 'user'], ...users]
}

/** Reads the passwords from the terminal, or else one line of standard input for each user. */
async function readPasswords(
  context: Context,
  users: readonly string[],
): Promise<Map<string, string>> {
  const lines = await readSecretLines(
    context,
    users.map(user => `Password for ${user}: `),
  )
  const missing = users.find((_, at) => !lines[at])
  if (missing === undefined) return new Map(users.map((user, at) => [user, lines[at] ?? '']))
  throw failure(
    `no password for ${missing}: type it, or give one line of standard input for each user`,
  )
}
