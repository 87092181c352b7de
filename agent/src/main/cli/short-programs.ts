/**
 * The frequent commands start with only their own section of program.ts. Loading all commands and building their schemas
 * would take longer than most of them run.
 */

import { acceptingOptions } from '../../cli/ask.ts'
import type { Command } from '../../cli/command.ts'
import type { ExitCode } from '../../cli/command-error.ts'
import type { ProcessIo } from '../../cli/context.ts'
import { messageOption } from '../../cli/notes.ts'
import { addStagingOptions } from '../../sites/stages/cli/staging.ts'
import { markEveryday } from './everyday.ts'
import type { ProgramOptions } from './program.ts'
import { emptyProgram, type OutputMode, runCommand } from './runner.ts'

type AddCommands = (program: Command) => void

/** For each list of commands, the function that adds them. A test compares them with those of the whole program. */
export const SECTIONS: Readonly<Record<string, () => Promise<AddCommands>>> = {
  'site rules deny allow redirect header purge maintenance pool canary limit proxy explain apply export rollout':
    async () => (await import('./rules-section.ts')).addRulesSection,
  kv: async () => unstaged((await import('../../keys/api/commands.ts')).addKvCommands),
  'log undo': async () =>
    unstaged((await import('../../sites/undo/commands.ts')).addHistoryCommands),
  'status members leader': async () =>
    unstaged((await import('./status/status.ts')).addStatusSection),
  cert: async () =>
    unstaged((await import('../../sites/certificates/commands.ts')).addCertCommands),
}

/** The global options that often come before a command, with the number of their words. */
const LEADING_OPTIONS = new Map([
  ...['--json', '--preview', '--strict'].map(flag => [flag, 1] as const),
  ...['-e', '--endpoint', '--context', '--token', '--token-file'].map(flag => [flag, 2] as const),
])

/** These commands know `--staged` too, and refuse it. */
function unstaged(add: AddCommands): AddCommands {
  return program => {
    add(program)
    addStagingOptions(program, [])
  }
}

/** Null: the arguments need the whole program. */
export function sectionFor(args: readonly string[]): (() => Promise<AddCommands>) | null {
  let at = 0
  while (LEADING_OPTIONS.has(args[at] ?? '')) at += LEADING_OPTIONS.get(args[at] ?? '') ?? 1
  const found = Object.entries(SECTIONS).find(([names]) =>
    names.split(' ').includes(args[at] ?? ''),
  )
  return found?.[1] ?? null
}

export function programWith(
  add: AddCommands,
  io: ProcessIo,
  version: string,
  mode: OutputMode,
): Command {
  const program = emptyProgram(io, version, mode)
  add(program)
  program.addToWriting(messageOption)
  program.addToWritingLeaves(acceptingOptions)
  markEveryday(program)
  return program
}

/** Runs one command. @returns the exit status */
export async function runProgram(
  args: readonly string[],
  io: ProcessIo,
  options: ProgramOptions,
): Promise<ExitCode> {
  const add = await sectionFor(args)?.()
  if (add === undefined) return (await import('./program.ts')).runProgram(args, io, options)
  return runCommand(args, io, mode => programWith(add, io, options.version, mode))
}
