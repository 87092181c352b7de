/** The options of `site set`. Their order counts, since `--path` says which path the following ones concern. */
import { Option } from 'commander'
import type { Command } from '../../../cli/command.ts'
import { usageError } from '../../../cli/command-error.ts'
import { BALANCE_WORDS } from '../../../model/pools/api-types.ts'

/** One option with one of its values. A switch has `on` or `off`. */
export type Step = readonly [name: string, value: string]

const SWITCH = '[on|off]'

const GROUPS: Readonly<Record<string, readonly (readonly [flags: string, text: string])[]>> = {
  'Where requests go:': [
    [
      '--to <server...>',
      'HOST:PORT, :PORT, a URL or unix:/PATH, each perhaps with *WEIGHT; "none" if servers register themselves',
    ],
    ['--pool <name>', 'a pool that exists, in place of --to'],
    ['--redirect <url>', 'redirect to this URL or path'],
    ['--directory <path>', 'serve the files of this directory, which each gateway must have'],
    [
      '--path <path>',
      'the options after it concern this path and all below it; / is the site again',
    ],
    ['--exact-path <path>', 'the same for only this very path'],
    ['--remove-path <path...>', 'remove paths'],
    [
      '--unset <option...>',
      'back to the default, such as: cache limit aliases header:NAME user:NAME',
    ],
  ],
  'Servers:': [
    [
      '--check <path>',
      'check each server by GET of this path, or "tcp" (default: a connection every 5 s)',
    ],
    ['--no-check', 'do not check them'],
    ['--backup <server...>', 'servers that get requests only while the others cannot'],
    ['--balance <method>', BALANCE_WORDS],
    ['--slow-start <duration>', 'a server that is new or back reaches its weight in this time'],
    ['--protocol <name>', 'http, https, grpc or grpcs (default: that of the URLs, or http)'],
    [
      '--server-name <name>',
      "the name in the servers' certificates (default: their host name, or the site's)",
    ],
    ['--server-ca <file>', "roots of these certificates, as PEM (default: the host's)"],
    [`--verify ${SWITCH}`, 'verify them (default: on)'],
    [`--strip ${SWITCH}`, 'after --path: the servers get only the rest of the path'],
    ['--server-timeout <duration>', 'how long a server may be silent (default: 1h)'],
    ['--connect-timeout <duration>', 'how long a connection may take (default: 2s)'],
  ],
  'Redirects and directories:': [
    ['--status <code>', 'of the redirect (default: 301)'],
    [`--keep-path ${SWITCH}`, 'append the rest of the path to the redirect'],
    ['--fallback <path>', 'the file for paths without one, such as /index.html'],
    [
      `--serve-scripts ${SWITCH}`,
      'also serve the source of scripts, such as .php files (default: off)',
    ],
  ],
  'Requests and responses:': [
    ['--header <line...>', '"NAME: VALUE" for responses; "NAME:" removes that of the servers'],
    ['--request-header <line...>', 'the same for the requests to the servers'],
    ['--body-size <size>', 'largest body of a request; 0: any (default: 100m)'],
    [`--compress ${SWITCH}`, 'gzip for text (default: on)'],
    [
      '--cache [duration]',
      'cache what the servers allow; with a time, also where they say nothing',
    ],
    ['--no-cache', 'do not cache'],
    [
      '--credential-header <name...>',
      'request headers that identify a visitor, besides the common ones; responses to them are cached only if public',
    ],
    [
      `--cache-shared ${SWITCH}`,
      'all visitors share the cache, whatever their cookies and credentials (default: off)',
    ],
  ],
  'Access:': [
    [
      '--limit <rate>',
      'such as 100/s or 10/m, for each address and over all gateways; repeat it for several',
    ],
    ['--burst <count>', "further requests at once (default: the rate's number may come at once)"],
    ['--by <field>', 'count by ip, all, header:NAME, cookie:NAME or query:NAME (default: ip)'],
    ['--no-limit', 'remove the limits'],
    ['--allow <network...>', 'only these addresses get in'],
    ['--deny <network...>', 'these do not'],
    [
      '--user <name...>',
      'basic authentication; asks for the password, or reads a line of standard input. Also NAME:HASH',
    ],
    ['--htpasswd <file>', 'replace the users by those of this file'],
    ['--auth-url <url>', 'a service that decides on each request, as with auth_request'],
    ['--auth-header <name...>', 'headers of its response that the servers get'],
    ['--sign-in <url>', 'visitors whom it answers 401 are sent there'],
    ['--public', "after --path: everybody gets in, whatever the site's access"],
  ],
  'For the whole site:': [
    [
      '--tls <source>',
      "acme, internal (the cluster's CA), imported, or auto: ACME for public names (default)",
    ],
    ['--no-tls', 'serve HTTP only'],
    [`--keep-http ${SWITCH}`, 'serve HTTP too, in place of the redirect to HTTPS'],
    ['--acme-directory <url>', "of the CA (default: the cluster's, or Let's Encrypt)"],
    ['--acme-ca <file>', "roots of that directory's own certificate, as PEM"],
    ['--email <address>', 'contact for the CA'],
    [`--dns ${SWITCH}`, 'prove the names by DNS, as wildcards always do'],
    [`--maintenance ${SWITCH}`, 'answer 503'],
    ['--maintenance-page <file>', 'its HTML: a file, or the text itself'],
    ['--maintenance-except <path...>', 'paths that stay open'],
    ['--off', 'keep the site, but do not serve it'],
    ['--on', 'serve it again'],
    ['--for <duration>', 'remove it after this time, such as 2h or 7d'],
    ['--until <time>', 'the same, as ISO 8601'],
    ['--group <name>', 'only the gateways of this group serve it; "all": every gateway again'],
    ['--reason <text>', 'a note for operators'],
  ],
}

/** What users of other products type, and what they need here. */
const FOREIGN: Readonly<Record<string, readonly string[]>> = {
  'servers follow --to': ['upstream', 'backend', 'proxy', 'proxy-pass'],
  'files are served by --directory': ['root'],
  'WebSockets and HTTP/2 work without an option': ['websocket', 'websockets', 'http2'],
  'HTTPS is the default; see --tls': ['ssl', 'https', 'force-ssl'],
}

/** @returns takes the options that were given, in their order */
export function withSiteOptions(command: Command): () => Step[] {
  const steps: Step[] = []
  const add = (option: Option): void => {
    const name = option.name().replace(/^no-/, '')
    command.addOption(option).on(`option:${option.name()}`, (value?: string | null) => {
      steps.push([name, option.negate ? 'off' : (value ?? 'on')])
    })
  }
  for (const [advice, names] of Object.entries(FOREIGN)) {
    for (const name of names) {
      command.addOption(new Option(`--${name} [value]`).hideHelp()).on(`option:${name}`, () => {
        throw usageError(`there is no option --${name}: ${advice}`)
      })
    }
  }
  for (const [title, options] of Object.entries(GROUPS)) {
    for (const [flags, text] of options) {
      const option = new Option(flags, text).helpGroup(title)
      add(option)
      if (flags.endsWith(SWITCH)) add(new Option(`--no-${option.name()}`).hideHelp())
    }
  }
  return () => steps.splice(0)
}
