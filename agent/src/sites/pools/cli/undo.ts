/**
 * When a command removes backends from a pool, its output ends with the commands that restore the
 * pool. This file builds that line from the pool before and after the change:
 *
 *     to undo this: raft-nginx pool set shop 10.0.0.8:80 && raft-nginx pool drain shop 10.0.0.8:80
 */

import type { Context } from '../../../cli/context.ts'
import { ALL_GATEWAYS } from '../../../types/rules/groups.ts'
import { type ChangeFormatter, defaultChangeLine } from '../../changes/cli/change-text.ts'
import { type Check, checkSchema, type Pool, type PoolBackend } from '../schema.ts'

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
    ['raft-nginx', ...words].map(shellQuoted).join(' '),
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
    const addresses = servers.filter(server => server.state === state).map(({ address }) => address)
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

function shellQuoted(word: string): string {
  return /^[\w./:=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}
