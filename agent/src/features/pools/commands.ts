/** `raft-nginx pool` and `canary` */

import { InvalidArgumentError } from 'commander'
import { askTerminal, YES_OPTION, type YesOption } from '../../cli/ask.ts'
import { countOf, did } from '../../cli/changes.ts'
import type { Command } from '../../cli/command.ts'
import { failure, usageError } from '../../cli/command-error.ts'
import { type Context, parseCount } from '../../cli/context.ts'
import { parseDuration } from '../../lib/duration.ts'
import type { RuleChange } from '../../platform/rules/api-types.ts'
import {
  type CommonOptions,
  changeRules,
  commonFields,
  existingRule,
  noSuchRule,
  readRule,
  updateRules,
  withCommonOptions,
} from '../rules/commands.ts'
import { hasHostName, SERVER_ADDRESS } from './addresses.ts'
import { addCanaryCommands } from './cli/canary-commands.ts'
import { awaitAnswers, type GuardOptions, guardRest, withGuardOptions } from './cli/guards.ts'
import { printPools, printUpstreams, showPool } from './cli/pool-reports.ts'
import { undoLines, withUndo } from './cli/undo.ts'
import { addressesOf } from './host-names.ts'
import { type Health, type Pool, type PoolServer, poolSchema } from './schema.ts'
import { resolvedServers, servingServers } from './servers.ts'

export { parseServerWord } from './addresses.ts'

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
}

const SERVERS = 'HOST:PORT, or HOST:PORT*WEIGHT'

const STATES = [
  ['drain', 'drain', 'send servers no new requests; running ones finish, and checks go on'],
  ['down', 'take down', 'send servers neither requests nor checks'],
  ['up', 'put back', 'put drained or down servers back'],
] as const

export function addPoolCommands(program: Command): void {
  const pool = program.command('pool').description('change the servers behind all gateways')
  pool.examples('raft-nginx pool set shop 10.0.0.8:80 10.0.0.9:80 --check /health')
  const command = (name: string, description: string, example: string): Command =>
    pool.command(name).description(description).examples(`raft-nginx pool ${name} ${example}`)
  const set = command(
    'set',
    'create a pool, or replace its servers; its check and the states of servers stay',
    "shop 10.0.0.8:80 '10.0.0.9:80*3' --check /health",
  )
  withCommonOptions(withGuardOptions(withPoolOptions(set)))
    .argument('<pool>', 'its name')
    .argument('[server...]', SERVERS)
    .writes(setPool)
  command('add', 'add servers to a pool, or change their weights', 'shop 10.0.0.10:80')
    .argument('<pool>', 'its name')
    .argument('<server...>', SERVERS)
    .writes(addServers)
  for (const [state, verb, description] of STATES) {
    const setState = (
      context: Context,
      name: string,
      words: string[],
      options: YesOption,
    ): Promise<void> =>
      replaceServers(context, name, words, {
        ...options,
        replace: server => [{ ...server, state }],
        action: named => `${did(context, verb)} ${named} in pool ${name}`,
      })
    const change = command(state, description, 'shop 10.0.0.8:80')
      .argument('<pool>', 'its name')
      .argument('<server...>', 'HOST:PORT')
      .writes(setState)
    if (state !== 'up') change.option(...YES_OPTION)
  }
  command('remove', 'remove servers from a pool, or the whole pool', 'shop 10.0.0.8:80')
    .argument('<pool>', 'its name')
    .argument('[server...]', 'HOST:PORT')
    .option(...YES_OPTION)
    .writes(remove)
  command('list', 'show the servers, their health, and who checks them', 'shop')
    .argument('[pool]', 'only this pool')
    .reads(printPools)
  command('show', 'show one pool like "list"', 'shop')
    .argument('<pool>', 'its name')
    .reads(showPool)
  command(
    'upstreams',
    'print an upstream block for each server; no longer needed, since compiled rules have their own',
    '> /etc/nginx/conf.d/raft-pools.conf',
  ).reads(printUpstreams)
  addCanaryCommands(program)
}

function withPoolOptions(command: Command): Command {
  return command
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

/** A server that `known` has keeps its state. The agent checks the address. */
function parseServer(word: string, known: readonly PoolServer[]): PoolServer {
  const [, host, weight = '1'] = /^([^*/]+)(?:\*([0-9]{1,9}))?$/.exec(word.toLowerCase()) ?? []
  if (host === undefined) throw usageError(`${JSON.stringify(word)} is not ${SERVERS}`)
  const address = /:[^\]]*$/.test(host) ? host : `${host}:80`
  const state = known.find(server => server.address === address)?.state ?? 'up'
  return { address, weight: Number(weight), state }
}

function setPool(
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
      const servers = words.length > 0 ? words.map(word => parseServer(word, known)) : known
      if (servers.length === 0) throw usageError(`the new pool ${id} needs servers: ${SERVERS}`)
      if (!options.force) await refuseUnknownNames(known, servers)
      const kept = {
        check: checkOf(options, old),
        relay: options.relay ?? old?.relay,
        reason: old?.reason,
      }
      const rule = { servers, ...kept, ...commonFields(options) }
      if (old !== null) await guardSet(context, { id, before: old, rule }, options)
      return [{ kind: 'pool', id, index, rule }]
    },
    withUndo(context),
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
    await askTerminal(context, `The whole pool ${id} will end at ${after.expires}. Go on?`, options)
  }
  await awaitAnswers(context, { id, before, after }, options)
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

type Servers = readonly PoolServer[]

/** Fails if all `old` servers are replaced by names that this host cannot look up: a typing error would empty the pool. */
export async function refuseUnknownNames(
  old: readonly Pick<PoolServer, 'address'>[],
  servers: readonly Pick<PoolServer, 'address'>[],
  lookUp: (name: string) => Promise<unknown> = addressesOf,
): Promise<void> {
  const names = servers.map(({ address }) => address)
  if (old.length === 0 || old.some(({ address }) => names.includes(address))) return
  // The agent names the mistake in a malformed address.
  if (!names.every(name => SERVER_ADDRESS.safeParse(name).success && hasHostName(name))) return
  await Promise.any(names.map(lookUp)).catch(() => {
    throw failure(
      `cannot look up ${names.join(', ')}, so the pool would have no server; add --force if only the agents know these names`,
    )
  })
}

function addServers(context: Context, name: string, words: string[]): Promise<void> {
  return editServers(context, name, {
    edit(servers) {
      const all = [...servers, ...words.map(word => parseServer(word, servers))]
      return [...new Map(all.map(server => [server.address, server])).values()]
    },
    action(before, after) {
      const weights = new Map(before.map(({ address, weight }) => [address, weight]))
      const added = after.filter(({ address }) => !weights.has(address))
      const weighed = after.filter(
        ({ address, weight }) => (weights.get(address) ?? weight) !== weight,
      )
      return [
        ...(added.length > 0
          ? [`${did(context, 'add')} ${addressList(added)} to pool ${name}`]
          : []),
        ...weighed.map(
          ({ address, weight }) =>
            `${did(context, 'change')} ${address} in pool ${name}: weight ${weights.get(address)} → ${weight}`,
        ),
      ].join('; ')
    },
  })
}

async function remove(
  context: Context,
  name: string,
  words: string[],
  options: YesOption,
): Promise<void> {
  if (words.length > 0) {
    return replaceServers(context, name, words, {
      ...options,
      replace: () => [],
      action: named => `${did(context, 'remove')} ${named} from pool ${name}`,
    })
  }
  // An unset variable of the shell leaves no trace in the arguments.
  const { rule } = await readRule<Pool>(context, 'pool', name)
  if (rule !== null) {
    const question = `No server is named. Remove the whole pool ${name} (${addressList(rule.servers)})?`
    await askTerminal(context, question, options)
  }
  await changeRules(context, [{ kind: 'pool', id: name, rule: null }], {
    wording: withUndo(context),
    unlessRemoved: noSuchRule('pool', [name]),
  })
}

interface Replacement extends YesOption {
  replace(server: PoolServer): PoolServer[]
  /** @param named the addresses of the servers that change */
  action(named: string): string
}

/** Replaces each server that `words` name. */
function replaceServers(
  context: Context,
  name: string,
  words: readonly string[],
  { replace, action, yes }: Replacement,
): Promise<void> {
  const named = words.map(word => parseServer(word, []).address)
  return editServers(context, name, {
    yes,
    edit(servers) {
      const known = servers.map(server => server.address)
      const unknown = named.find(address => !known.includes(address))
      if (unknown !== undefined) {
        throw failure(`the pool ${name} has no server ${unknown}; it has ${known.join(', ')}`)
      }
      return servers.flatMap(server =>
        named.includes(server.address) ? replace(server) : [server],
      )
    },
    action(before, after) {
      const states = new Map(after.map(({ address, state }) => [address, state]))
      return action(
        addressList(before.filter(({ address, state }) => states.get(address) !== state)),
      )
    },
  })
}

interface Edit extends YesOption {
  edit(servers: Servers): PoolServer[]
  /** says what has changed */
  action(before: Servers, after: Servers): string
}

async function editServers(
  context: Context,
  id: string,
  { edit, action, yes }: Edit,
): Promise<void> {
  const { rule: health } = await readRule<Health>(context, 'health', id)
  const changesNow = async (): Promise<RuleChange[]> => {
    const { rule, index } = await existingRule<Pool>(context, 'pool', id)
    const servers = edit(rule.servers)
    if (servers.length === 0) {
      throw failure(`a pool needs a server; "raft-nginx pool remove ${id}" removes the pool`)
    }
    await guardRest(context, { id, before: rule, after: { ...rule, servers } }, { yes })
    return [{ kind: 'pool', id, index, rule: { ...rule, servers } }]
  }
  await updateRules(context, changesNow, change => {
    const [before, after] = [change.before as Pool, change.after as Pool]
    const count = servingCount(after, health ?? undefined)
    const take = context.preview ? 'would take' : count === 1 ? 'takes' : 'take'
    const share = `${count} of ${countOf(after.servers.length, 'server')} ${take} requests`
    return [
      `${action(before.servers, after.servers)}; ${share}`,
      ...undoLines(context, change),
    ].join('\n')
  })
}

function servingCount(pool: Pool, health: Health | undefined): number {
  if (pool.off || pool.dryRun) return 0
  const serving = servingServers(pool, health).map(({ address }) => address)
  const serves = (server: PoolServer): boolean =>
    resolvedServers({ servers: [server] }, health).some(({ address }) => serving.includes(address))
  return pool.servers.filter(server => server.state === 'up' && serves(server)).length
}

function addressList(servers: Servers): string {
  return servers.map(({ address }) => address).join(', ')
}
