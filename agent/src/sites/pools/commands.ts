/**
 * The command-line entry point of the pools feature. It declares `raft-nginx pool` with its
 * subcommands, and adds `raft-nginx canary`. The files in cli/ implement them. The re-exports are
 * for the commands of other features, such as `site set`.
 *
 * `.reads` and `.writes` set the function that runs a command, and say whether the command changes
 * anything. In names, "server" means a backend.
 */

import { YES_OPTION } from '../../cli/ask.ts'
import { did } from '../../cli/changes.ts'
import type { Command } from '../../cli/command.ts'
import type { Context } from '../../cli/context.ts'
import { withCommonOptions } from '../changes/cli/kind-commands.ts'
import { BACKEND_SYNTAX } from './addresses.ts'
import { addBackends, removeBackendsOrPool, replaceBackends } from './cli/backend-commands.ts'
import { addCanaryCommands } from './cli/canary-commands.ts'
import { type WaitOption, waitForDrainIfAsked, withWaitOption } from './cli/drain-wait.ts'
import { withGuardOptions } from './cli/guards.ts'
import { printPools, printUpstreams, showPool } from './cli/pool-reports.ts'
import { addRegisterCommand } from './cli/register-command.ts'
import { setPool, withPoolOptions } from './cli/set-command.ts'
import { BACKUP_OPTION, parseBackend } from './cli/stored-pool.ts'

export { parseBackendWord } from './addresses.ts'
export { type GuardOptions, guardSettingsForReplace } from './cli/guards.ts'
export { probe } from './cli/probe.ts'
export { SiteRequests } from './site-requests.ts'

/**
 * One entry for each command that sets a backend's state: the state, the verb for the output, and
 * the help text.
 */
const STATES = [
  ['drain', 'drain', 'send backends no new requests; running ones finish, and checks go on'],
  ['down', 'take down', 'send backends neither requests nor checks'],
  ['up', 'put back', 'put drained or down backends back'],
] as const

export function addPoolCommands(program: Command): void {
  const pool = program.command('pool').description('change the backends behind all gateways')
  pool.examples('raft-nginx pool set shop 10.0.0.8:80 10.0.0.9:80 --check /health')
  const command = (name: string, description: string, example: string): Command =>
    pool.command(name).description(description).examples(`raft-nginx pool ${name} ${example}`)

  const set = command(
    'set',
    'create a pool, or replace its backends; its settings, the states of backends and registered backends stay',
    "shop 10.0.0.8:80 '10.0.0.9:80*3' --check /health",
  )
  withCommonOptions(withGuardOptions(withPoolOptions(set)))
    .argument('<pool>', 'its name')
    .argument('[backend...]', BACKEND_SYNTAX)
    .writes(setPool)
  command('add', 'add backends to a pool, or change their weights', 'shop 10.0.0.10:80')
    .argument('<pool>', 'its name')
    .argument('[backend...]', BACKEND_SYNTAX)
    .option(...BACKUP_OPTION)
    .writes(addBackends)

  for (const [state, verb, description] of STATES) {
    // `words` are the backends as typed, such as `10.0.0.8:80`.
    const setState = async (
      context: Context,
      name: string,
      words: string[],
      options: WaitOption,
    ): Promise<void> => {
      await replaceBackends(context, name, words, {
        replace: server => [{ ...server, state }],
        // `did` puts the verb into the past tense, or after "would" in a preview.
        describe: addresses => `${did(context, verb)} ${addresses} in pool ${name}`,
      })
      const servers = words.map(word => parseBackend(word).address)
      // With `--wait`, this waits until the requests to these backends have ended.
      await waitForDrainIfAsked(context, { pool: name, servers }, options)
    }
    const change = command(state, description, 'shop 10.0.0.8:80')
      .argument('<pool>', 'its name')
      .argument('<backend...>', 'HOST:PORT')
      .writes(setState)
    if (state !== 'up') withWaitOption(change).option(...YES_OPTION)
  }

  command('remove', 'remove backends from a pool, or the whole pool', 'shop 10.0.0.8:80')
    .argument('<pool>', 'its name')
    .argument('[backend...]', 'HOST:PORT')
    .option(...YES_OPTION)
    .writes(removeBackendsOrPool)

  addRegisterCommand(pool)

  command('list', 'show the backends, their health, and who checks them', 'shop')
    .argument('[pool]', 'only this pool')
    // An empty argument is normally an error. Here it only gives a warning.
    .whenEmpty('warn', '<pool>')
    .reads((context, name?: string) => printPools(context, name || undefined))
  command('show', 'show one pool like "list"', 'shop')
    .argument('<pool>', 'its name')
    .reads(showPool)
  pool
    .command('upstreams', { hidden: true })
    .description('print an upstream block for each backend, for an nginx without a compiler')
    .examples('raft-nginx pool upstreams > /etc/nginx/conf.d/raft-pools.conf')
    .reads(printUpstreams)

  addCanaryCommands(program)
}
