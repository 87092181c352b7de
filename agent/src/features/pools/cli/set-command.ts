/** `raft-nginx pool set` */

import { InvalidArgumentError } from 'commander'
import { readRule, updateRules } from '../../../changes/cli/changes.ts'
import { type CommonOptions, commonFields } from '../../../changes/cli/kind-commands.ts'
import { askIfStrict } from '../../../cli/ask.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import { type Context, parseCount } from '../../../cli/context.ts'
import { parseDuration } from '../../../lib/duration.ts'
import { BALANCE, SLOW_START_MS } from '../../../model/pools/api-types.ts'
import { BALANCE_WORDS } from '../../../model/pools/balance.ts'
import { ALL_GATEWAYS } from '../../../model/rules/groups.ts'
import { hasHostName, SERVER_ADDRESS, SERVER_WORDS } from '../addresses.ts'
import { addressesOf } from '../host-names.ts'
import { type Pool, type PoolServer, poolSchema } from '../schema.ts'
import { withRegistered } from '../servers.ts'
import { awaitAnswers, type GuardOptions } from './guards.ts'
import { BACKUP_OPTION, parseServers, readRegistered } from './stored-pool.ts'
import { withUndo } from './undo.ts'

interface SetOptions extends CommonOptions, GuardOptions {
  readonly check?: string | false
  readonly checkHost?: string
  readonly checkStatus?: number
  readonly checkTls?: boolean
  /** ms */
  readonly checkInterval?: number
  /** ms */
  readonly checkTimeout?: number
  readonly fall?: number
  readonly rise?: number
  readonly relay?: boolean
  readonly balance?: string
  /** ms */
  readonly slowStart?: number | false
  readonly backup?: string[]
  readonly empty?: boolean
}

export function withPoolOptions(command: Command): Command {
  return command
    .option(...BACKUP_OPTION)
    .option('--empty', 'list no server: all register themselves')
    .option('--balance <way>', BALANCE_WORDS, parseBalance)
    .option(
      '--slow-start <duration>',
      'a server that is new or back reaches its weight in this time',
      parseSlowStart,
    )
    .option('--no-slow-start', 'it has its weight at once')
    .option('--check <path>', 'check each server by GET of this path; "tcp" only connects')
    .option('--no-check', 'stop checking')
    .option('--check-host <name>', 'Host header of the check')
    .option('--check-status <code>', 'the status that passes (default: 200 to 399)', parseCount)
    .option('--check-tls', 'check by HTTPS')
    .option('--check-interval <duration>', 'time between checks (default: 1s)', parseMs)
    .option('--check-timeout <duration>', 'time that a check may take (default: 2s)', parseMs)
    .option('--fall <count>', 'failures in a row that take a server out (default: 3)', parseCount)
    .option('--rise <count>', 'passes in a row that bring it back (default: 2)', parseCount)
    .option('--relay', 'no longer needed: nginx always connects to the servers itself')
    .option('--no-relay', 'no longer needed either')
}

function parseMs(text: string): number {
  const ms = parseDuration(text)
  if (ms !== null && ms >= 100) return Math.round(ms)
  throw new InvalidArgumentError('It must be a duration of at least 100ms, such as 500ms or 5s.')
}

function parseBalance(text: string): string {
  if (BALANCE.safeParse(text).success) return text
  throw new InvalidArgumentError(`It must be ${BALANCE_WORDS}.`)
}

function parseSlowStart(text: string): number {
  const { data: ms } = SLOW_START_MS.safeParse(parseDuration(text))
  if (ms !== undefined) return ms
  throw new InvalidArgumentError('It must be a duration from 1s to 1h, such as 30s.')
}

export function setPool(
  context: Context,
  id: string,
  words: string[],
  options: SetOptions,
): Promise<void> {
  return updateRules(
    context,
    async () => {
      const { rule: old, index } = await readRule<Pool>(context, 'pool', id)
      if (options.countOnly && old !== null && !old.dryRun) {
        throw failure(
          `the pool ${id} is in use, and a count-only pool serves nothing; choose another name`,
        )
      }
      const known = old?.servers ?? []
      const servers = serversOf(id, words, options, old)
      if (!options.force && !isLimited(options, old)) await refuseUnknownNames(known, servers)
      const balance = options.balance ?? old?.balance
      const kept = {
        check: checkOf(options, old),
        balance: balance === 'round-robin' ? undefined : balance,
        slowStartMs: (options.slowStart ?? old?.slowStartMs) || undefined,
        relay: options.relay ?? old?.relay,
        reason: old?.reason,
        group: old?.group,
      }
      const rule = { servers, ...kept, ...commonFields(options) }
      if (old !== null) await guardSet(context, { id, before: old, rule }, options)
      return [{ kind: 'pool', id, index, rule }]
    },
    withUndo(context),
  )
}

/** Then only the gateways of its group may know the names of its servers. */
function isLimited({ group }: SetOptions, old: Pool | null): boolean {
  return (group ?? old?.group ?? ALL_GATEWAYS) !== ALL_GATEWAYS
}

/** Without any, the pool keeps its servers. With only backups, it keeps the others. */
function serversOf(
  id: string,
  words: readonly string[],
  { backup, empty }: SetOptions,
  old: Pool | null,
): PoolServer[] {
  const known = old?.servers ?? []
  const given = parseServers(words, backup, known)
  if (empty && given.length > 0) throw usageError('--empty takes no servers')
  if (empty || words.length > 0) return given
  if (backup) {
    const isNamed = ({ address }: PoolServer) => given.some(other => other.address === address)
    return [...known.filter(server => !server.backup && !isNamed(server)), ...given]
  }
  if (old !== null) return known
  throw usageError(
    `the new pool ${id} needs servers: ${SERVER_WORDS}. If all register themselves, add --empty`,
  )
}

async function guardSet(
  context: Context,
  { id, before, rule }: { readonly id: string; readonly before: Pool; readonly rule: object },
  options: GuardOptions,
): Promise<void> {
  const { data: after } = poolSchema.safeParse(rule)
  // The agent names the mistake in a malformed pool.
  if (after === undefined) return
  if (after.expires && !before.expires) {
    context.checks.warn([`the whole pool ${id} will end at ${after.expires}`])
    await askIfStrict(context, 'Go on?', options)
  }
  const { rule: registered } = await readRegistered(context, id)
  const change = {
    before: withRegistered(before, registered),
    after: withRegistered(after, registered),
  }
  await awaitAnswers(context, { id, ...change }, options)
}

/** `--check` begins with the defaults; without it, the options change the pool's check. */
function checkOf(options: SetOptions, old: Pool | null): object | undefined {
  const given = Object.entries({
    host: options.checkHost,
    status: options.checkStatus,
    tls: options.checkTls,
    intervalMs: options.checkInterval,
    timeoutMs: options.checkTimeout,
    fall: options.fall,
    rise: options.rise,
  }).filter(([, value]) => value !== undefined)
  const { check: path } = options
  const base = path === undefined ? old?.check : path !== false && { path }
  if (base) return { ...base, ...Object.fromEntries(given) }
  if (given.length > 0) throw usageError('the options of a check need --check PATH')
  return undefined
}

/** Fails if all `old` servers are replaced by names that this host cannot look up: a typing error would empty the pool. */
export async function refuseUnknownNames(
  old: readonly Pick<PoolServer, 'address'>[],
  servers: readonly Pick<PoolServer, 'address'>[],
  lookUp: (name: string) => Promise<unknown> = addressesOf,
): Promise<void> {
  const names = servers.map(({ address }) => address)
  if (old.length === 0 || names.length === 0 || old.some(({ address }) => names.includes(address)))
    return
  // The agent names the mistake in a malformed address.
  if (!names.every(name => SERVER_ADDRESS.safeParse(name).success && hasHostName(name))) return
  await Promise.any(names.map(lookUp)).catch(() => {
    throw failure(
      `cannot look up ${names.join(', ')}, so the pool would have no server; add --force if only the agents know these names`,
    )
  })
}
