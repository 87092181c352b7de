/** `host refresh` and `host remove`, and the options of all commands that set a host up. */

import { Option } from 'commander'
import type { Command } from '../cli/command.ts'
import { failure } from '../cli/command-error.ts'
import { type Context, printResult, secondsOption } from '../cli/context.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { type Host, type HostOptions, openHost } from './host.ts'
import { removeHost } from './removal.ts'
import { DEFAULT_WAIT_MS, refreshHost } from './set-up.ts'
import type { GivenSettings } from './settings.ts'
import { type Outcome, type StepOptions, summaryOf } from './steps.ts'

type PlaceOptions = Omit<HostOptions, keyof StepOptions>

export interface SetUpOptions extends PlaceOptions, GivenSettings {
  /** milliseconds */
  readonly wait: number
}

const POLICY_RC = [
  '--policy-rc',
  'start, stop and reload only what /usr/sbin/policy-rc.d allows, as the Debian package does',
] as const

export function addHostCommands(program: Command): void {
  const group = program.command('host').description('update or remove the node on this host')
  const refresh = group
    .command('refresh')
    .description(
      'apply a new version, an edited agent.json or other options; options that are not given stay as they are',
    )
    .writes((context, options: SetUpOptions) =>
      report(context, options, host => {
        const client = host.root === '' ? context.client : undefined
        return refreshHost(host, { settings: options, waitMs: options.wait }, client)
      }),
    )
  withSetUpOptions(refresh)
    .option(...POLICY_RC)
    .examples(
      'sudo raft-nginx host refresh',
      'sudo raft-nginx host refresh --site /etc/nginx/sites-available/shop --server-name shop.example:443',
    )
  const remove = group
    .command('remove')
    .description('stop the services and take the gateway out of nginx; the node stays a member')
    .option('--purge', 'also delete configuration, certificates, data and user')
    .writes((context, options: PlaceOptions & { readonly purge?: boolean }) =>
      report(context, options, host => removeHost(host, { purge: options.purge === true })),
    )
  withPlaceOptions(remove)
    .option(...POLICY_RC)
    .examples('sudo raft-nginx host remove --preview')
}

/** Adds the options of `SetUpOptions`. */
export function withSetUpOptions(command: Command): Command {
  const description = 'how long to wait until the agent is ready'
  const wait = secondsOption('--wait <seconds>', description, DEFAULT_WAIT_MS)
  command
    .option(
      '--listen <address>',
      "[IP:]PORT of the store's own server in nginx, or off (default: port 8100 of the node's address if that is private and the cluster can have tokens, else of 127.0.0.1; off with --site)",
    )
    .option(
      '--site <file>',
      'serve the store from a server in this file of nginx; without tokens, all its visitors can write',
    )
    .option('--server-name <name>', 'which server of that file: NAME, NAME:PORT or :PORT')
    .option('--write-mode <mode>', 'proxy or redirect (default: proxy)')
    .option(
      '--write-rate <count>',
      'writes per second for each client; 0 = no limit (default: 1000)',
    )
    .option('--edge-reads <size>', "nginx's memory for reads, such as 64m, or off (default: auto)")
    .option(
      '--raise-limits',
      "raise nginx's worker_connections and worker_rlimit_nofile, so that sites are isolated (default: on a new host)",
    )
    .option('--no-raise-limits', 'leave these limits as they are')
    .option(
      '--config-sync',
      'turn config sync on: whoever may push files is then root on this host',
    )
    .option('--structure', 'only run the companion of config sync')
    .option('--no-structure', 'do not run the companion')
    .option(
      '--allow-machines',
      'run the state machines of "machine deploy": every administrator can then run code as the agent\'s user on this host',
    )
    .addOption(
      // An optional value would take the next word, as in `join --allow-machines MEMBER`.
      new Option(
        '--allow-machines=without-sandbox',
        "also if this host allows no sandbox: state machines can then read the cluster's keys",
      ).implies({ allowMachines: 'without-sandbox' }),
    )
    .option('--no-allow-machines', 'do not run them (default on a new host)')
    .addOption(wait)
  return withPlaceOptions(command)
}

export function withPlaceOptions(command: Command): Command {
  return command
    .optionAlias('--dry-run', '--preview')
    .option('--root <directory>', 'work below this directory; creates no user and starts nothing')
    .option('--nginx <file>', 'path of the nginx program (default: /usr/sbin/nginx)')
}

/** The host prints each step, except with `--json`. @throws Error if the caller may not change it */
export function hostOf(
  { json, stdout, preview: dryRun }: Context,
  { root, nginx, policyRc }: PlaceOptions,
): Host {
  const say = (line: string) => {
    if (!json) stdout.write(`${line}\n`)
  }
  return openHost({ root, nginx, policyRc, dryRun, say })
}

/** The host has printed the steps already. @param more text after the summary */
export function printOutcome(context: Context, outcome: Outcome, more = ''): void {
  const { preview } = context
  const json = { ...outcome, summary: outcome.steps, preview }
  printResult(context, json, summaryOf(outcome, preview) + more)
}

async function report(
  context: Context,
  options: PlaceOptions,
  change: (host: Host) => Promise<Outcome>,
): Promise<void> {
  try {
    printOutcome(context, await change(hostOf(context, options)))
  } catch (error) {
    throw failure(messageOf(error))
  }
}
