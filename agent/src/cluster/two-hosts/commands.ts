/**
 * Defines the commands for a cluster that has lost its majority, typically one of two hosts.
 * `takeover` lets the surviving voter continue alone, and `rejoin` brings a removed host back.
 */
import { YES_OPTION } from '../../cli/ask.ts'
import type { Command } from '../../cli/command.ts'
import { secondsOption } from '../../cli/context.ts'
import { withPlaceOptions } from '../../host/commands.ts'
import { DEFAULT_WAIT_MS } from '../../host/set-up.ts'
import { parseAddress, withCommandErrors } from '../join/commands.ts'
import { rejoin } from './rejoin-command.ts'
import { takeover } from './takeover-command.ts'

export function addTakeoverCommands(program: Command): void {
  program
    .command('takeover')
    .description(
      'make this voter a cluster of its own after the others are lost, and say what may be lost',
    )
    .option('--force', 'even though another voter has taken over, whose data is then given up')
    .option(...YES_OPTION)
    .examples('sudo raft-nginx takeover --preview', 'sudo raft-nginx takeover')
    .writes(takeover)

  const command = program
    .command('rejoin')
    .description(
      'after a takeover has removed this node, or it has gone back in time: set its data aside and join again, while nginx goes on serving; --token is a join token',
    )
    .argument('<member>', 'HOST[:PORT] of a voter of the cluster that goes on', parseAddress)
    .option('--config <file>', 'of an agent that you stop and start yourself')
    .addOption(
      secondsOption('--wait <seconds>', 'how long to wait until it is ready', DEFAULT_WAIT_MS),
    )
    // The command always acts on this host, and never on a remote cluster.
    .onThisHost()
    // `withCommandErrors` converts any error that `rejoin` throws into a `CommandError` with an exit status.
    .writes(withCommandErrors(rejoin))
  // Add `--root` and `--nginx`, which say where this host's files are.
  withPlaceOptions(command).examples('sudo raft-nginx rejoin 10.0.0.1 --token rn2.AABr…')
}
