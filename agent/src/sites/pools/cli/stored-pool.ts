/**
 * Helpers that the `pool` and `canary` commands share. They parse backends from the command line,
 * read a pool from the agent, and tell how to restore it. A pool is stored as two rules with the same id: the rule `pool`
 * has the settings and the backends that an operator has listed, and the rule `registered` has the
 * backends that have registered themselves.
 */

import { CommandError, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { shellQuoted } from '../../../lib/pure/shell-word.ts'
import { ALL_GATEWAYS } from '../../../types/rules/groups.ts'
import { type ChangeFormatter, defaultChangeLine } from '../../changes/cli/change-text.ts'
import { existingRule } from '../../changes/cli/changes.ts'
import { listRules } from '../../changes/cli/list-rules.ts'
import { BACKEND_SYNTAX, parseBackendWord } from '../addresses.ts'
import type { StoredPool } from '../backends.ts'
import type { RegisteredBackends } from '../schema.ts'
import { type Check, checkSchema, type Pool, type PoolBackend } from '../schema.ts'

export const BACKUP_OPTION = [
  '--backup <backend...>',
  'backends that get requests only while the others cannot',
] as const

/**
 * Parses one backend, such as `10.0.0.8:80*3`. If a backend in `known` has the same address, the
 * result has that backend's state (up, drain or down). The agent validates the address later.
 */
export function parseBackend(word: string, known: readonly PoolBackend[] = []): PoolBackend {
  const parsed = parseBackendWord(word)
  if (parsed === null) throw usageError(`${JSON.stringify(word)} is not ${BACKEND_SYNTAX}`)
  const state = known.find(({ address }) => address === parsed.address)?.state ?? 'up'
  return { ...parsed, state }
}

export function parseBackends(
  words: readonly string[],
  backups: readonly string[] | undefined,
  known: readonly PoolBackend[],
): PoolBackend[] {
  return [
    ...words.map(word => parseBackend(word, known)),
    ...(backups ?? []).map(word => ({ ...parseBackend(word, known), backup: true })),
  ]
}

/**
 * Returns the `registered` rules by pool name, each with the log index of its last write. The
 * result is empty if the token may not read them.
 */
export async function listRegistered(
  context: Context,
  id?: string,
): Promise<Map<string, StoredPool['registered']>> {
  const rules = await listRules(context, { kind: 'registered', id }).catch((error: unknown) => {
    if (error instanceof CommandError && error.status === 403) return []
    throw error
  })
  return new Map(
    rules.map(({ id, rule, index }) => [id, { rule: rule as RegisteredBackends, index }]),
  )
}

/** Returns the pool's `registered` rule. The index 0 means that there is none. */
export async function readRegistered(
  context: Context,
  id: string,
): Promise<StoredPool['registered']> {
  return (await listRegistered(context, id)).get(id) ?? { rule: undefined, index: 0 }
}

/** Returns both rules of a pool, and fails if the pool does not exist. */
export async function existingPool(context: Context, id: string): Promise<StoredPool> {
  const pool = await existingRule<Pool>(context, 'pool', id)
  return { id, pool, registered: await readRegistered(context, id) }
}

// When a command removes backends from a pool, its output ends with the commands that restore the pool:
//
//     to undo this: raft-nginx pool set shop 10.0.0.8:80 && raft-nginx pool drain shop 10.0.0.8:80

/** One changed rule: its `kind` and `id`, and its fields `before` and `after` the change. */
type Change = Parameters<ChangeFormatter>[0]

/**
 * Returns a function that describes a change: first with the line that every command prints for a
 * changed rule (`defaultChangeLine`), and then with the undo line.
 */
export function wordingWithUndo(context: Context): ChangeFormatter {
  return change => [defaultChangeLine(context, change), ...undoLines(context, change)].join('\n')
}

/** Returns the undo line, or no line if the pool has lost no backend. */
export function undoLines({ preview }: Context, change: Change): string[] {
  const before = change.before as Pool | null
  const after = change.after as Pool | null
  if (preview || change.kind !== 'pool' || before === null) return []

  const kept = new Set(after?.servers.map(({ address }) => address))
  if (before.servers.every(({ address }) => kept.has(address))) return []

  const lines = undoCommands(change.id, before, after).map(words =>
    ['raft-nginx', ...words].map(quotedIfNeeded).join(' '),
  )
  return [`to undo this: ${lines.join(' && ')}`]
}

/** Returns the arguments of each command that turns `after` back into `before`. */
function undoCommands(id: string, before: Pool, after: Pool | null): string[][] {
  const { servers, check, reason, expires, off, dryRun } = before
  const secondsLeft = expires && Math.max(1, Math.ceil((Date.parse(expires) - Date.now()) / 1000))
  const backups = servers.filter(({ backup }) => backup)

  // `pool set` keeps the settings that it is not given. So a health check that the change has added
  // must be removed explicitly.
  const withoutCheck = after?.check ? ['--no-check'] : []
  const setCommand = [
    ...['pool', 'set', id],
    ...(servers.length === 0
      ? ['--empty']
      : servers.filter(({ backup }) => !backup).map(backendArgument)),
    ...(backups.length > 0 ? ['--backup', ...backups.map(backendArgument)] : []),
    ...balancingOptions(before, after),
    ...(check ? checkOptions(check) : withoutCheck),
    ...(reason && reason !== after?.reason ? [`--reason=${reason}`] : []),
    ...(before.group === after?.group ? [] : ['--group', before.group ?? ALL_GATEWAYS]),
    ...(secondsLeft ? ['--for', `${secondsLeft}s`] : []),
    // `dryRun` marks a count-only pool. `pool set` refuses `--count-only` for a pool that is in
    // use.
    ...(dryRun && (after === null || after.dryRun) ? ['--count-only'] : []),
  ]

  const stateCommands = (['drain', 'down'] as const).flatMap(state => {
    const addresses = servers
      .filter(backend => backend.state === state)
      .map(({ address }) => address)
    return addresses.length > 0 ? [['pool', state, id, ...addresses]] : []
  })
  return [setCommand, ...stateCommands, ...(off ? [['rules', 'off', 'pool', id]] : [])]
}

function backendArgument({ address, weight }: PoolBackend): string {
  return weight === 1 ? address : `${address}*${weight}`
}

function balancingOptions({ balance, slowStartMs }: Pool, after: Pool | null): string[] {
  const slowStart = slowStartMs ? ['--slow-start', `${slowStartMs / 1000}s`] : ['--no-slow-start']
  return [
    ...(balance === after?.balance ? [] : ['--balance', balance ?? 'round-robin']),
    ...(slowStartMs === after?.slowStartMs ? [] : slowStart),
  ]
}

/** Returns the options that set this health check, without those that have their default value. */
function checkOptions(check: Check): string[] {
  const defaults = checkSchema.parse({ path: check.path })
  const option = (name: string, field: keyof Check, unit = ''): string[] =>
    check[field] === defaults[field] ? [] : [name, `${check[field]}${unit}`]
  return [
    ...['--check', check.path],
    ...option('--check-port', 'port'),
    ...option('--check-host', 'host'),
    ...option('--check-status', 'status'),
    ...(check.tls ? ['--check-tls'] : []),
    ...option('--check-interval', 'intervalMs', 'ms'),
    ...option('--check-timeout', 'timeoutMs', 'ms'),
    ...option('--fall', 'fall'),
    ...option('--rise', 'rise'),
  ]
}

function quotedIfNeeded(word: string): string {
  return /^[\w./:=-]+$/.test(word) ? word : shellQuoted(word)
}
