import { resolve } from 'node:path'
import { InvalidArgumentError } from 'commander'
import type { Command } from '../cli/command.ts'
import { usageError } from '../cli/command-error.ts'
import { type Context, printResult } from '../cli/context.ts'
import { agentEnvironment, requireValid } from '../cli/local-agent.ts'
import { readConfig } from '../platform/settings/config.ts'
import { settingShape } from '../platform/settings/settings.ts'
import { type DevOptions, dev } from './dev.ts'

export interface Services {
  /** Runs the agent in this process. It keeps running after `runProgram` has returned. */
  readonly startAgent: (args: readonly string[]) => Promise<void>
  /** The same for the relay. */
  readonly startRelay: (args: readonly string[]) => Promise<void>
}

/** Runs `dev` with a file. */
export type DevelopMachine = (
  context: Context,
  file: string,
  options: Pick<DevOptions, 'basePort' | 'data'> & { readonly envFile: string | undefined },
) => Promise<void>

interface DevFlags {
  readonly nodes: number
  readonly basePort: number
  readonly data?: string
  readonly envFile?: string
}

/** `config`, `agent`, `relay` and `dev` */
export function addAgentCommands(
  program: Command,
  { startAgent, startRelay }: Services,
  developMachine: DevelopMachine,
): void {
  addConfigCommands(program)
  program
    .command('agent')
    .description('run the agent of a node in the foreground')
    .requiredOption('-c, --config <file>', 'configuration of the agent; see "config schema"')
    .option('--inmem', 'keep log and data in memory only')
    .examples('raft-nginx agent --config /etc/raft-nginx/agent.json')
    .offline()
    .runs((_context, { config, inmem }: { config: string; inmem?: boolean }) =>
      startAgent(['--config', config, ...(inmem ? ['--inmem'] : [])]),
    )
  program
    .command('relay')
    .description("pass nginx's requests to other members while this host's agent is down")
    .requiredOption('-c, --config <file>', 'configuration of the agent on this host')
    .examples('raft-nginx relay --config /etc/raft-nginx/agent.json')
    .offline()
    .runs((_context, { config }: { config: string }) => startRelay(['--config', config]))
  addDevCommand(program, developMachine)
}

function addDevCommand(program: Command, developMachine: DevelopMachine): void {
  const command = program.command('dev')
  command
    .description(
      'run a state machine on this host until Ctrl-C, and deploy it again at each save. Without a file: run a cluster of agents, to try things out',
    )
    .argument('[file]', 'a state machine, which one agent serves at http://localhost:BASE-PORT')
    .option('--nodes <count>', 'number of agents, 1 to 9', wholeNumberIn(1, 9), 3)
    .option(
      '--base-port <port>',
      'first port; node0 serves HTTP on this port + 85, node1 on + 185, and so on',
      wholeNumberIn(1024, 64_000),
      8100,
    )
    .option('--data <directory>', 'keep logs and data there (default: in memory)')
    .option('--env-file <file>', "the state machine's secrets, as lines of NAME=VALUE")
    .examples(
      'raft-nginx dev seats.ts --data .data',
      'raft-nginx dev',
      'raft-nginx dev --nodes 5 --data ./dev-cluster',
    )
    .offline()
    .runs((context, file: string | undefined, { nodes, basePort, data, envFile }: DevFlags) => {
      const common = { basePort, data: data ?? null }
      if (file === undefined) {
        if (envFile !== undefined) throw usageError('--env-file needs the file of a state machine')
        return dev(context, { ...common, nodes })
      }
      if (nodes !== 1 && command.getOptionValueSource('nodes') !== 'default')
        throw usageError('with a file, dev runs one agent; leave --nodes out')
      return developMachine(context, file, { ...common, envFile })
    })
}

function addConfigCommands(program: Command): void {
  const config = program.command('config').description('check the configuration file of an agent')
  config
    .command('check')
    .description('validate a configuration file and list every error')
    .argument('<file>', 'configuration file of an agent')
    .reads(check)
    .examples('raft-nginx config check /etc/raft-nginx/agent.json')
  config
    .command('schema')
    .description('print the JSON schema of the file, which describes every setting and its default')
    .reads(schema)
}

/** Reads the file as the agent does, including settings from the environment. */
function check(context: Context, file: string): void {
  const env = agentEnvironment(file, context.env)
  const result = requireValid(readConfig({ file, env, overrides: {} }))
  for (const warning of result.warnings) context.stderr.write(`${warning}\n`)
  const { nodeId, nodes } = result.config
  const text = `${resolve(file)} is valid: node ${nodeId}, one of ${nodes.length}`
  printResult(context, result.config, text)
}

function schema(context: Context): void {
  printResult({ ...context, json: false }, null, JSON.stringify(settingShape(), null, 2))
}

function wholeNumberIn(min: number, max: number): (text: string) => number {
  return text => {
    const value = Number(text)
    if (Number.isInteger(value) && value >= min && value <= max) return value
    throw new InvalidArgumentError(`It must be a whole number from ${min} to ${max}.`)
  }
}
