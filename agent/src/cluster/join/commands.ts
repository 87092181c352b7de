/**
 * Defines the commands that put a host into a cluster: `raft-nginx init` starts a new cluster,
 * `join` adds a host to one, and `join-token` makes the token that `join` needs. Their
 * implementations are in `cli/`. This file also exports the parts that other features' commands
 * use.
 */
import { InvalidArgumentError, Option } from 'commander'
import type { z } from 'zod'
import { addRecoveryOptions } from '../../backup/commands.ts'
import type { Command } from '../../cli/command.ts'
import { withSetUpOptions } from '../../host/commands.ts'
import { settings } from '../../platform/settings/settings.ts'
import { parseAddress } from './cli/addresses.ts'
import { parseFeed } from './cli/edge-addresses.ts'
import { init } from './cli/init.ts'
import { join } from './cli/join.ts'
import { withCommandErrors } from './cli/new-node.ts'
import { addTokenCommands, parseLabel } from './cli/token-commands.ts'

export { parseAddress } from './cli/addresses.ts'
export { sendApplication } from './cli/apply.ts'
export { requireJoinToken } from './cli/join.ts'
export { reportNode, waitUntilVoter, withCommandErrors } from './cli/new-node.ts'
export { addTlsCommands } from './cli/tls-commands.ts'
export { looksLikeJoinToken } from './join-token.ts'
export type { Welcome } from './messages.ts'

const ADDRESS_HELP =
  'HOST[:PORT] by which the other hosts reach this one; the agent uses this port, 8185 by default, and the next'

export function addJoinCommands(program: Command): void {
  const initCommand = program
    .command('init')
    .description('start a new cluster on this host, and print the command for the other hosts')
    .option(
      '--name <name>',
      'name of the cluster (required; with --from, default: the old name)',
      settingParser(settings.shape.cluster_name),
    )
    .option(
      '--address <address>',
      `${ADDRESS_HELP} (required; with --from, default: its only private address)`,
      parseAddress,
    )
    .option(
      '--machine <name>',
      'the engine that stores the data; cannot be changed later (default: sqlite-kv)',
      settingParser(settings.shape.machine),
    )
    // `--secure` is accepted, and has no effect.
    .addOption(new Option('--secure').hideHelp())
    .option(
      '--from <backup>',
      'begin with the data of a backup: a directory, s3://BUCKET/PREFIX, or a file',
    )
    // `writes` sets the action. `withCommandErrors` turns its errors into messages without a stack
    // trace.
    .writes(withCommandErrors(init))
  addNodeOptions(addRecoveryOptions(initCommand)).examples(
    'sudo raft-nginx init --name prod --address 10.0.0.1',
    'sudo raft-nginx init --from /var/backups/raft-nginx/nas --recovery-key recovery.key --at 14:05',
  )

  const joinCommand = program
    .command('join')
    .description(
      'make this host a voter, replica or edge of a cluster; --token is the one that "init" or "join-token" prints',
    )
    .argument('<member>', 'HOST[:PORT] of any voter', parseAddress)
    .option(
      '--address <address>',
      `${ADDRESS_HELP} (default: the address from which it reaches the member; on an edge, 127.0.0.1)`,
      parseAddress,
    )
    .option(
      '--replica',
      "a replica: it receives all data and serves reads, but never votes (default with a replica's token)",
    )
    .option(
      '--edge',
      "an edge: a gateway outside Raft (default with an edge's token, which it needs)",
    )
    .option(
      '--feed <where>',
      "with an edge's token: HOST[:PORT] at which it feeds other edges, or off (default: auto, at port 8187 if the voter reaches that)",
      parseFeed,
    )
    .option('--without-nginx', 'a voter that is no gateway, such as the third beside two gateways')
    .writes(withCommandErrors(join))
  addNodeOptions(joinCommand).examples(
    'sudo raft-nginx join 10.0.0.1 --token rn2.AABr…',
    'sudo raft-nginx join core.example --token rn2.AABr… --feed off',
    'sudo raft-nginx join fd00::1 --token-file token --node gw2 --preview',
  )

  addTokenCommands(program)
}

/** Adds the options that `init` and `join` share. */
function addNodeOptions(command: Command): Command {
  // These are the schemas of two fields of an entry in the setting `nodes`.
  const { id, gateway } = settings.shape.nodes.element.shape
  command
    .option(
      '--node <name>',
      "name of this node (default: the host's name, followed by its address if that name is taken)",
      settingParser(id),
    )
    .option(
      '--gateway <url>',
      'URL of this nginx for redirected clients (default: from --listen)',
      settingParser(gateway),
    )
    .option(
      '--label <name=value>',
      'a label of this gateway, for groups; may be repeated',
      parseLabel,
    )
  return withSetUpOptions(command)
}

/**
 * Returns an option parser that checks the value with the schema of a setting. The value is later
 * written to that setting in `agent.json`.
 */
function settingParser(setting: z.ZodType): (text: string) => string {
  return text => {
    const issue = setting.safeParse(text).error?.issues.at(-1)
    if (issue === undefined) return text
    throw new InvalidArgumentError(`It ${issue.message}.`)
  }
}
