/**
 * Defines the commands `raft-nginx limit …`, which manage rate limits. limit.ts defines the rule.
 */
import { InvalidArgumentError } from 'commander'
import type { Command } from '../../cli/command.ts'
import type { Context } from '../../cli/context.ts'
import { setRules } from '../changes/cli/changes.ts'
import {
  addRemoveListShow,
  type CommonOptions,
  commonFields,
  withCommonOptions,
} from '../changes/cli/kind-commands.ts'

const kind = 'limit'

interface Options extends CommonOptions {
  readonly rate: string
  readonly burst?: number
  readonly by?: string
  readonly match?: readonly string[]
  readonly headers?: boolean
}

/** Adds `limit set`, `remove`, `list` and `show`. */
export function addLimitCommands(program: Command): void {
  const parent = program.command(kind).description('rate limits that count over all gateways')
  const set = parent
    .command('set')
    .alias('add')
    .description('create or replace a rate limit; requests beyond it get a 429')
    .argument('<name>', 'clients see it in the RateLimit fields')
    .requiredOption('--rate <rate>', 'requests per s, m, h or d, such as 10/m')
    .option('--burst <count>', 'requests that may come ahead of the rate (default: 0)', parseBurst)
    .option(
      '--by <visitor>',
      'ip, key, account, all, header:NAME, cookie:NAME, query:NAME or var:NAME (default: ip)',
    )
    .option(
      '--match <condition>',
      'path:/PATH, host:NAME, method:NAME, or header:, cookie:, query: or var: with NAME=VALUE; may be repeated. Without host:, all sites share the limit',
      (condition: string, earlier: readonly string[] = []) => [...earlier, condition],
    )
    .option('--headers', 'send the RateLimit fields with every response, not only with a 429')
  withCommonOptions(set)
    .writes(setLimit)
    .examples(
      'raft-nginx limit set login --match host:shop.example --match path:/login --rate 10/m --by ip --burst 5',
      'raft-nginx limit set api --match host:api.example --rate 100/s --burst 50 --by key --count-only',
    )
  addRemoveListShow(parent, kind, 'login')
}

function parseBurst(text: string): number {
  if (/^\d+$/.test(text)) return Number(text)
  throw new InvalidArgumentError('It must be a whole number, 0 or more.')
}

function setLimit(context: Context, id: string, options: Options): Promise<void> {
  const { rate, burst, by, match, headers } = options
  const rule = { ...commonFields(options), rate, burst, by, match, headers }
  return setRules(context, [{ kind, id, rule }])
}
