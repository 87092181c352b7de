/** Prints the commands that restore a pool after it has lost backends. */

import { usualLine, type Wording } from '../../../changes/cli/change-text.ts'
import type { Context } from '../../../cli/context.ts'
import { ALL_GATEWAYS } from '../../../model/rules/groups.ts'
import { type Check, checkSchema, type Pool, type PoolServer } from '../schema.ts'

type Change = Parameters<Wording>[0]

export function withUndo(context: Context): Wording {
  return change => [usualLine(context, change), ...undoLines(context, change)].join('\n')
}

export function undoLines({ preview }: Context, change: Change): string[] {
  const before = change.before as Pool | null
  const after = change.after as Pool | null
  if (preview || change.kind !== 'pool' || before === null) return []
  const kept = new Set(after?.servers.map(({ address }) => address))
  if (before.servers.every(({ address }) => kept.has(address))) return []
  const lines = commandsFor(change.id, before, after).map(words =>
    ['raft-nginx', ...words].map(quoted).join(' '),
  )
  return [`to undo this: ${lines.join(' && ')}`]
}

function commandsFor(id: string, before: Pool, after: Pool | null): string[][] {
  const { servers, check, reason, expires, off, dryRun } = before
  const seconds = expires && Math.max(1, Math.ceil((Date.parse(expires) - Date.now()) / 1000))
  const backups = servers.filter(({ backup }) => backup)
  const set = [
    ...['pool', 'set', id],
    ...(servers.length === 0 ? ['--empty'] : servers.filter(({ backup }) => !backup).map(wordOf)),
    ...(backups.length > 0 ? ['--backup', ...backups.map(wordOf)] : []),
    ...balancingWords(before, after),
    ...(check ? checkWords(check) : after?.check ? ['--no-check'] : []),
    ...(reason && reason !== after?.reason ? [`--reason=${reason}`] : []),
    ...(before.group === after?.group ? [] : ['--group', before.group ?? ALL_GATEWAYS]),
    ...(seconds ? ['--for', `${seconds}s`] : []),
    ...(dryRun && (after === null || after.dryRun) ? ['--count-only'] : []),
  ]
  const states = (['drain', 'down'] as const).flatMap(state => {
    const named = servers.filter(server => server.state === state).map(({ address }) => address)
    return named.length > 0 ? [['pool', state, id, ...named]] : []
  })
  return [set, ...states, ...(off ? [['rules', 'off', 'pool', id]] : [])]
}

function wordOf({ address, weight }: PoolServer): string {
  return weight === 1 ? address : `${address}*${weight}`
}

function balancingWords({ balance, slowStartMs }: Pool, after: Pool | null): string[] {
  const slowStart = slowStartMs ? ['--slow-start', `${slowStartMs / 1000}s`] : ['--no-slow-start']
  return [
    ...(balance === after?.balance ? [] : ['--balance', balance ?? 'round-robin']),
    ...(slowStartMs === after?.slowStartMs ? [] : slowStart),
  ]
}

function checkWords(check: Check): string[] {
  const usual = checkSchema.parse({ path: check.path })
  const option = (name: string, field: keyof Check, unit = ''): string[] =>
    check[field] === usual[field] ? [] : [name, `${check[field]}${unit}`]
  return [
    ...['--check', check.path],
    ...option('--check-host', 'host'),
    ...option('--check-status', 'status'),
    ...(check.tls ? ['--check-tls'] : []),
    ...option('--check-interval', 'intervalMs', 'ms'),
    ...option('--check-timeout', 'timeoutMs', 'ms'),
    ...option('--fall', 'fall'),
    ...option('--rise', 'rise'),
  ]
}

function quoted(word: string): string {
  return /^[\w./:=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}
