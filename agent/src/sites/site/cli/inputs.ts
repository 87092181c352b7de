/**
 * Does the I/O for the flags of `site set`, so that edit.ts needs none. A "step" is one flag with
 * its value. This file replaces a file name by the file's content, asks for the password of each
 * `--user`, and turns `--for 2h` into a point in time.
 */
import { createInterface } from 'node:readline'
import { Writable } from 'node:stream'
import { failure, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { readInput } from '../../changes/cli/input.ts'
import { parseLifetime } from '../../changes/cli/kind-commands.ts'
import { FLAGS } from '../../model/sites/options/table.ts'
import type { FlagStep } from './options.ts'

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

/**
 * Reads the passwords from the terminal without echo, or else one line of standard input for each
 * user.
 */
async function readPasswords(
  { stdin, stderr }: Context,
  users: readonly string[],
): Promise<Map<string, string>> {
  const passwords = new Map<string, string>()
  if (users.length === 0) return passwords

  // readline echoes the typed text to `output`, which discards it.
  const terminal = stdin.isTTY === true
  const output = new Writable({ write: (_chunk, _encoding, done) => done() })
  const reader = createInterface({ input: stdin, output, terminal, historySize: 0 })
  const lines = reader[Symbol.asyncIterator]()
  try {
    for (const user of users) {
      if (terminal) stderr.write(`Password for ${user}: `)
      const { value = '' } = await lines.next()
      if (terminal) stderr.write('\n')
      if (value === '')
        throw failure(
          `no password for ${user}: type it, or give one line of standard input for each user`,
        )
      passwords.set(user, value)
    }
  } finally {
    reader.close()
  }
  return passwords
}
