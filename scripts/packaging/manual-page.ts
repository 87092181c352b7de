/** raft-nginx(1), in the format of man(7). */

import type { CommandHelp } from '../../agent/src/cli/command-help.ts'

const FILES = {
  '/etc/raft-nginx/': 'configuration and certificates, written by init or join',
  '/etc/default/raft-nginx': 'environment of the services',
  '/var/lib/raft-nginx/': 'the Raft log and the data',
  '/var/lib/raft-nginx-compiled/':
    'the rules as configuration of nginx, written by raft-nginx-compiler.service',
  '/etc/nginx/raft-compiled': 'link to the newest generation of these files',
  '/var/log/raft-nginx/': 'the access logs of sites with --access-log',
  '/usr/share/raft-nginx/': 'scripts and examples for your own nginx configuration',
  '/usr/share/doc/raft-nginx/manual/': 'the manual; begin with README.md',
}

export function manualPage(commands: readonly CommandHelp[], version: string, date: Date): string {
  const day = date.toISOString().slice(0, 10)
  return [
    `.TH RAFT-NGINX 1 ${day} "raft-nginx ${version}" "User Commands"`,
    '.nh\n.ad l\n.SH NAME',
    'raft-nginx \\- replicated store that runs the sites of nginx gateways',
    '.SH SYNOPSIS\n.B raft\\-nginx\n[options] command [arguments]',
    '.SH DESCRIPTION',
    ...commands.slice(0, 1).flatMap(paragraphs),
    '.SH COMMANDS',
    ...commands.slice(1).flatMap(it => ['.SS', roff(`${it.path} ${it.usage}`), ...paragraphs(it)]),
    '.SH FILES',
    ...Object.entries(FILES).map(listItem),
    '.SH SEE ALSO\n.BR nginx (8),\n.BR journalctl (1)\n',
  ].join('\n')
}

function paragraphs({ description, aliases, terms, notes }: CommandHelp): string[] {
  const verbatim = notes === '' ? [] : ['.PP\n.nf', roff(notes.trim()), '.fi']
  const also = aliases.length === 0 ? '' : ` (also: ${aliases.join(', ')})`
  return [roff(description + also), ...terms.map(listItem), ...verbatim]
}

function listItem([term, description]: readonly [string, string]): string {
  return `.TP\n\\fB${roff(term)}\\fR\n${roff(description)}`
}

/** Keeps hyphens and quotes as they are typed, so that examples can be copied. */
function roff(text: string): string {
  return text
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replaceAll("'", '\\(aq')
    .replace(/^\./gm, '\\&.')
}
