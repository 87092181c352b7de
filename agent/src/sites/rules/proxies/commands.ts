/**
 * `raft-nginx proxy set`, `show` and `remove`. Behind a load balancer or a CDN, nginx sees the
 * proxy's address instead of the visitor's. These commands tell all gateways which proxies to
 * trust, and which header has the visitor's address. The setting is stored as a single rule
 * (schema.ts).
 */

import { Option } from 'commander'
import type { Command } from '../../../cli/command.ts'
import { usageError } from '../../../cli/command-error.ts'
import { type Context, printResult } from '../../../cli/context.ts'
import {
  type ListOptions,
  readNetworks,
  withListOptions,
} from '../../changes/cli/address-files/read.ts'
import { removeRules, setRules } from '../../changes/cli/changes.ts'
import { commonFields, GROUP_OPTION, showRule } from '../../changes/cli/kind-commands.ts'
import { listRules } from '../../changes/cli/list-rules.ts'
import { FORWARDED_FOR, PROXY_ID, PROXY_PROTOCOL } from './schema.ts'

const kind = 'proxy'

type Options = ListOptions & {
  readonly file?: readonly string[]
  readonly header?: string
  readonly proxyProtocol?: boolean
  readonly scheme?: string
  readonly hostHeader?: string
  readonly portHeader?: string
  readonly reason?: string
  readonly group?: string
}

export function addProxyCommands(program: Command): void {
  const parent = program
    .command(kind)
    .description("trust load balancers or a CDN to report the visitor's address")

  const set = parent
    .command('set')
    .description('replace the trusted proxies, and wait until all gateways have reloaded')
    .argument('[network...]', 'addresses and networks of the proxies, and no others')
    .option(
      '--file <file>',
      'further networks, as "deny import" reads them; may be repeated',
      (file: string, earlier: readonly string[] = []) => [...earlier, file],
    )
    .option('--header <name>', `the header with the visitor's address (default: ${FORWARDED_FOR})`)
    .addOption(
      new Option('--proxy-protocol', 'take the address from the PROXY protocol').conflicts(
        'header',
      ),
    )
    .option(
      '--scheme <source>',
      'a header; http or https for all; own: that of the connection to nginx (default: X-Forwarded-Proto; with the PROXY protocol, port 443 means https)',
    )
    .option('--host-header <name>', 'for proxies that change Host, such as X-Forwarded-Host')
    .option('--port-header <name>', "for proxies that change Host's port, such as X-Forwarded-Port")
    .option('--reason <text>', 'a note for operators')
    .option(...GROUP_OPTION)
  // These are the options of `deny import` that say how a `--file` is read.
  withListOptions(set)
    .addHelpText(
      'after',
      '\nThe exit status is 3 unless the setting is active on every gateway, except for edges that are off.',
    )
    .examples(
      'raft-nginx proxy set 10.0.0.0/24',
      'raft-nginx proxy set 10.0.0.5 10.0.0.6 --proxy-protocol',
      'raft-nginx proxy set --file ips-v4 --file ips-v6 --header CF-Connecting-IP',
    )
    .writes(setProxies)
  parent
    .command('show')
    .alias('list')
    .description('show the trusted proxies')
    .examples('raft-nginx proxy show')
    .reads(showProxies)
  parent
    .command('remove')
    .description('trust no proxy')
    .examples('raft-nginx proxy remove')
    .writes(context => removeRules(context, kind, [PROXY_ID]))
}

async function setProxies(context: Context, networks: string[], options: Options): Promise<void> {
  const { file: files = [], proxyProtocol, scheme, hostHeader, portHeader } = options
  if (networks.length + files.length === 0)
    throw usageError('name the networks of the proxies, or a --file that has them')

  const listed = await Promise.all(files.map(file => readNetworks(context, file, options)))
  const from = [...new Set([...networks.flatMap(word => word.split(',')), ...listed.flat()])]
  const header = proxyProtocol ? PROXY_PROTOCOL : options.header
  const rule = { from, header, scheme, hostHeader, portHeader, ...commonFields(options) }
  await setRules(context, [{ kind, id: PROXY_ID, rule }])
}

async function showProxies(context: Context): Promise<void> {
  if ((await listRules(context, { kind })).length > 0) return showRule(context, kind, PROXY_ID)
  printResult(context, null, 'no proxy is trusted')
}
