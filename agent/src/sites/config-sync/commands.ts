/**
 * Declares the command `raft-nginx config-sync` with its subcommands and options. The command keeps
 * the operator's own nginx files equal on all gateways. The subcommands are implemented in `cli/`,
 * and `raft-nginx companion` is implemented in `companion/`.
 */

import { Option } from 'commander'
import type { Command } from '../../cli/command.ts'
import { parseCount, parseSeconds, secondsOption } from '../../cli/context.ts'
import { check } from './cli/check.ts'
import { status } from './cli/progress.ts'
import { pull } from './cli/pull.ts'
import { HEALTHY_FOR_MS, push } from './cli/push.ts'
import { diff, log, rollback } from './cli/revisions.ts'
import { addCompanionCommand, COMPANION_DEFAULTS } from './companion/command.ts'

const WAIT_MS = 60_000

const EPILOGUE = `
"push" stores a directory with nginx configuration in the cluster. On each host,
"raft-nginx companion" writes the files again, tests them, and reloads nginx.

Give it /etc/nginx, and all gateways get the files that this host's nginx uses, at
the same paths. Any other directory may contain:

  http.d/NAME.conf       servers and other directives for the http block
  stream.d/NAME.conf     the same for the stream block
  upstreams/NAME.json    an upstream, such as ["10.0.0.7:8080", "10.0.0.8:8080"]
  certs/NAME.pem, .key   certificates and their private keys
  files/...              any other files`

/** Adds `config-sync`, with its older name `structure` as an alias, and `companion`. */
export function addConfigSyncCommands(program: Command): void {
  const configSync = program
    .command('config-sync')
    .alias('structure')
    .description('keep your own nginx files equal on all gateways')
    .examples(
      'sudo raft-nginx config-sync push /etc/nginx',
      'raft-nginx config-sync check ./site --main /etc/nginx/nginx.conf',
      'raft-nginx config-sync push ./site --wait',
      'raft-nginx config-sync status',
      'raft-nginx config-sync rollback',
    )
    .addHelpText('after', EPILOGUE)
  configSync
    .command('status')
    .description(
      'show which configuration each nginx runs, and errors; exit status 1 unless all run the latest',
    )
    .reads(status)
  configSync
    .command('check')
    .description('check a directory without changing anything')
    .argument('<dir>', 'directory with nginx configuration')
    .option('--main <file>', 'also test it with nginx -t, as part of this main configuration file')
    .option('--nginx <file>', 'the nginx binary', COMPANION_DEFAULTS.nginx)
    .option(
      '--link <name>',
      'name of the symbolic link by which the main file includes the configuration',
      COMPANION_DEFAULTS.link,
    )
    .reads(check)
    .examples('raft-nginx config-sync check ./site --main /etc/nginx/nginx.conf')
  addPush(configSync)
  addRevisionCommands(configSync)
  addCompanionCommand(program)
}

function addPush(configSync: Command): void {
  const pushCommand = configSync
    .command('push')
    .alias('set')
    .description('store a directory in the cluster, in one transaction')
    .argument(
      '<dir>',
      '/etc/nginx, or a directory with nginx configuration, whose hidden files are skipped',
    )
    .option('--delete', 'delete keys that have no file in the directory')
    .option(
      '--exclude <path>',
      "with /etc/nginx: this file or directory stays each host's own from now on; may be repeated",
      (path: string, earlier: readonly string[] = []) => [...earlier, path],
    )
    .optionAlias('--dry-run', '--preview')
    .option(
      '--force',
      'also overwrite what others have changed, which the log then says, or push files that refer to what a gateway lacks',
    )
    .option(
      '--base <index>',
      'index that the files started from (default: that of the last push or pull of the directory)',
      parseCount,
    )
    .option(
      '--canary [node]',
      'a trial push: one gateway first, the others when it has stayed healthy',
    )
    .option(
      '--healthy-for <seconds>',
      `with --canary: for how long (default: ${HEALTHY_FOR_MS / 1000})`,
      parseSeconds,
    )
    .option(
      '--probe <url>',
      'with --canary: that gateway must answer this URL with a status below 400; may be repeated',
      (url: string, earlier: readonly string[] = []) => [...earlier, url],
    )
    .writes(push)
  withChangeOptions(pushCommand).examples(
    'raft-nginx config-sync push ./site --delete --preview',
    'raft-nginx config-sync push ./site --delete --wait -m "Add the shop"',
    'raft-nginx config-sync push ./site --canary node2 --probe http://shop.example/',
  )
}

function addRevisionCommands(configSync: Command): void {
  configSync
    .command('pull')
    .description("bring the cluster's changes into a directory, and keep the directory's own")
    .argument('<dir>', 'directory with nginx configuration; it is created if it is missing')
    .option('--force', "if both have changed a file, take the cluster's")
    .addOption(
      new Option('--keep', "if both have changed a file, keep the directory's").conflicts('force'),
    )
    .writes(pull)
    .examples('raft-nginx config-sync pull ./site')
  configSync
    .command('show')
    .alias('diff')
    .description('compare the cluster with a directory, or show what a revision has changed')
    .argument('[dir-or-revision]', 'a directory, or the number of a revision (default: the newest)')
    .argument('[revision]', 'compare the first revision with this one', parseCount)
    .option('--exit-code', 'exit with status 1 if there is a difference')
    .reads(diff)
    .examples('raft-nginx config-sync diff ./site', 'raft-nginx config-sync diff 4 7')
  configSync
    .command('list')
    .alias('log')
    .description('list the revisions: who has changed what, when and why')
    .option('-n, --limit <count>', 'only the newest ones', parseCount)
    .reads(log)
  const rollbackCommand = configSync
    .command('rollback')
    .description('restore an earlier revision, or withdraw a running trial push')
    .argument(
      '[revision]',
      'its number in the log (default: the one before the newest)',
      parseCount,
    )
    .writes(rollback)
  withChangeOptions(rollbackCommand).examples('raft-nginx config-sync rollback 4 --wait')
}

/** Adds the options that `push` and `rollback` share. */
function withChangeOptions(command: Command): Command {
  return command
    .option('-m, --message <text>', 'the reason, for the log')
    .option('--author <name>', 'your name in the log (default: user@host)')
    .option(
      '--wait',
      'wait until every nginx runs the configuration, and show what has happened where',
    )
    .addOption(secondsOption('--within <seconds>', 'with --wait: how long at most', WAIT_MS))
}
