/** What `--help` shows. `--help-all`, the manual page and the reference have every command and option. */
import type { Command } from '../../cli/command.ts'

const OVERVIEW = `Usage: raft-nginx [options] [command]

Runs the sites of a fleet of nginx gateways from one replicated store. Example:
  raft-nginx site set shop.example --to 10.0.0.8:80

Set up:
  dev          develop a machine on this host, or try a cluster of agents
  init, join   start a cluster on this host, or add this host to one
  backups      schedule encrypted backups
Change:
  site         serve a host name with HTTPS: proxy, files, PHP or redirect
  pool         add, drain and remove backends
  limit, deny  limit request rates, or ban addresses
  cert         list, order and import certificates
  apply        apply sites, pools and rules from a file
  kv, machine  read, write and watch keys, or deploy your own state machine
  log, undo    list the changes, or take one back
Inspect:
  status       show whether the sites are served, and what needs attention
  top, ui      watch traffic and health, in the terminal or in a browser
  explain      show how a request would be handled

"raft-nginx COMMAND --help" describes a command. "raft-nginx --help-all" lists
all commands, the global options (--preview, --json, …) and the exit statuses.
`

const ADDRESS_IMPORT = '--source --for --reason --count-only --check --skip-invalid'

/** For the commands with many options: the ones that `--help` lists, in this order. */
export const EVERYDAY_OPTIONS: Readonly<Record<string, string>> = {
  'site set':
    '--to --directory --php --redirect --check --path --strip --tls --no-tls --email --limit --cache --allow --user --header --body-size --maintenance --unset',
  'pool set': '--check --backup --balance --slow-start --empty --force',
  'deny import': ADDRESS_IMPORT,
  'allow import': ADDRESS_IMPORT,
  'redirect import': '--host --status --source --format --check --skip-invalid',
  'cert add': '--email --agree-tos --dns --trial --directory',
  init: '--name --address --allow-machines --node --label --from --at --recovery-key',
  join: '--address --allow-machines --node --label --replica --without-nginx',
}

export function markEveryday(program: Command): void {
  program.overview = OVERVIEW
  const mark = (command: Command): void => {
    command.everydayFlags = EVERYDAY_OPTIONS[command.fullName]?.split(' ') ?? null
    command.subcommands.forEach(mark)
  }
  mark(program)
}
