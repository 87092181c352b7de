/**
 * The command line `raft-nginx`.
 *
 *     raft-nginx.ts ─► runProgram ─► addCommands ─► the commands.ts of each feature, and of host/
 *                                                       │
 *                                    runner.ts      global options, the context of a command, errors
 *                                    command.ts     a command declares whether it reads, writes or runs
 *                                    target.ts      its endpoints and token: from flags, variables or a context
 *                                    changes.ts     says what has changed, or would with --preview
 *                                    checks.ts      warns of likely mistakes, or refuses them with --strict
 *                                    client.ts      retries, finds the leader
 *                                    endpoint.ts    one HTTP request to an agent or gateway; tls.ts verifies the server
 *
 * The frequent commands take a shorter way, through short-programs.ts.
 *
 * The verbs are `set`, `add`, `remove`, `list` and `show`; other verbs for the same action are aliases.
 *
 * Most commands only send HTTP requests, so they run on any host. The others work on local files: `restore`, `tls`,
 * `config`, `nginx`, and `companion`, which runs beside nginx.
 *
 * A command throws a `CommandError` to fail. `runner.ts` prints it and returns its exit status.
 */
import { Argument } from 'commander'
import { addAclCommands } from '../../access/tokens/commands.ts'
import {
  addBackupCommands,
  addReplayOptions,
  addScheduleCommands,
  addVerifyCommand,
} from '../../backup/commands.ts'
import { acceptingOptions } from '../../cli/ask.ts'
import type { Command } from '../../cli/command.ts'
import type { ExitCode } from '../../cli/command-error.ts'
import { type CommandHelp, helpOf } from '../../cli/command-help.ts'
import { COMPLETIONS } from '../../cli/completion.ts'
import { type ProcessIo, printResult } from '../../cli/context.ts'
import { messageOption } from '../../cli/notes.ts'
import { addContextCommands } from '../../cluster/contexts/commands.ts'
import { addEdgeCommands } from '../../cluster/edges/commands.ts'
import { addJoinCommands, addTlsCommands } from '../../cluster/join/commands.ts'
import { addRotateCommands } from '../../cluster/rotation/commands.ts'
import { addTakeoverCommands } from '../../cluster/two-hosts/commands.ts'
import { addAgentCommands, type Services } from '../../host/agent-commands.ts'
import { addHostCommands } from '../../host/commands.ts'
import { addNginxCommands } from '../../host/nginx-commands.ts'
import { addOperatorCommands } from '../../host/operators.ts'
import { addKvCommands } from '../../keys/api/commands.ts'
import { addMachineCommands, developMachine } from '../../machines/commands.ts'
import { addCertCommands } from '../../sites/certificates/commands.ts'
import { addConfigSyncCommands } from '../../sites/config-sync/commands.ts'
import { addWebhookCommands } from '../../sites/status/webhook/commands.ts'
import { addTopCommand } from '../../sites/traffic/commands.ts'
import { addHistoryCommands } from '../../sites/undo/commands.ts'
import { addCompiler } from './compiler-program.ts'
import { markEveryday } from './everyday.ts'
import { addRulesSection } from './rules-section.ts'
import { emptyProgram, type OutputMode, runCommand } from './runner.ts'
import { addStatusSection } from './status/status.ts'

export interface ProgramOptions extends Services {
  readonly version: string
}

/** All commands with their options. */
export function createProgram(
  io: ProcessIo,
  options: ProgramOptions,
  mode: OutputMode = {},
): Command {
  const program = emptyProgram(io, options.version, mode)
  addCommands(program, options)
  program.addToWriting(messageOption)
  program.addToWritingLeaves(acceptingOptions)
  addHelpCommands(program, options.version)
  markEveryday(program)
  return program
}

/** The program itself, then all its commands in the order of `--help-all`. */
export function helpOfCommands(): CommandHelp[] {
  const { stdin, stdout, stderr } = process
  const refuse = (): never => {
    throw new Error('commands are only described here')
  }
  const io = { env: {}, stdin, stdout, stderr, interrupt: refuse }
  const options = { version: '', startAgent: refuse, startRelay: refuse }
  return helpOf(createProgram(io, options, { isFullHelp: true }))
}

/** Runs one command. @returns the exit status */
export function runProgram(
  args: readonly string[],
  io: ProcessIo,
  options: ProgramOptions,
): Promise<ExitCode> {
  return runCommand(args, io, mode => createProgram(io, options, mode))
}

function addHelpCommands(program: Command, version: string): void {
  program.commandsGroup('Help:')
  const shells = Object.keys(COMPLETIONS)
  program
    .command('completion')
    .description('print the script by which a shell completes commands and options')
    .addArgument(new Argument('<shell>', 'the shell').choices(shells))
    .suggests(shells)
    .offline()
    .examples(
      'source <(raft-nginx completion bash)',
      'source <(raft-nginx completion zsh)',
      'raft-nginx completion fish | source',
    )
    .reads((context, shell: keyof typeof COMPLETIONS) => {
      const script = COMPLETIONS[shell](helpOfCommands())
      printResult(context, { script }, script.trimEnd())
    })
  program
    .command('version')
    .description('print the version of this program; "status" shows those of the agents')
    .offline()
    .reads(context => printResult(context, { version }, version))
  program.helpCommand('help [command]', 'describe a command')
}

const FOR_HOST =
  /^(?:init|join|join-token|restore|tls|nginx|companion|host|operators|agent|relay|dev|config)$/

/** In the order of `--help-all`. */
function addCommands(program: Command, services: Services): void {
  program.commandsGroup('Keys:')
  addKvCommands(program)
  program.commandsGroup('State machines:')
  addMachineCommands(program, addReplayOptions, async (...args) =>
    (await import('./machine-backup.ts')).exportFromBackup(...args),
  )
  addRulesSection(program)
  program.commandsGroup('History:')
  addHistoryCommands(program)
  program.commandsGroup('Cluster:')
  addJoinCommands(program)
  addStatusSection(program)
  addEdgeCommands(program)
  addTakeoverCommands(program)
  addTopCommand(program)
  addWebhookCommands(program)
  addVerifyCommand(addScheduleCommands(program))
  addBackupCommands(program)
  addContextCommands(program)
  program.commandsGroup('Security:')
  addOperatorCommands(program)
  addAclCommands(program)
  addTlsCommands(program)
  addRotateCommands(program)
  program.commandsGroup('nginx:')
  addNginxCommands(program)
  addCertCommands(program)
  addConfigSyncCommands(program)
  addCompiler(program)
  program.commandsGroup('Agents:')
  addHostCommands(program)
  addAgentCommands(program, services, developMachine)
  for (const command of program.subcommands) if (FOR_HOST.test(command.name())) command.onThisHost()
}
