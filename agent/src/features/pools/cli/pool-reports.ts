/** `raft-nginx pool list` and `pool upstreams` */

import { failure } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { listRules, modeOf } from '../../rules/commands.ts'
import { hostOf } from '../probe.ts'
import type { Health, Pool, PoolServer } from '../schema.ts'
import { resolvedServers, servingServers } from '../servers.ts'
import { declaredUpstreams } from './declared-upstreams.ts'

interface PoolReport {
  readonly name: string
  readonly pool: Pool
  readonly health: Health | undefined
  readonly hits: number
}

async function readPools(context: Context, id?: string): Promise<PoolReport[]> {
  const pools = await listRules(context, { kind: 'pool', id })
  const findings = await listRules(context, { kind: 'health', id })
  return pools.map(({ id: name, rule, hits }) => {
    const health = findings.find(found => found.id === name)?.rule as Health | undefined
    return { name, pool: rule as Pool, health, hits }
  })
}

export async function printPools(context: Context, name?: string): Promise<void> {
  const reports = await (name === undefined ? readPools(context) : existingPool(context, name))
  printResult(context, reports, reports.map(describePool).join('\n\n') || 'no pools')
}

export async function showPool(context: Context, name: string): Promise<void> {
  const [report] = await existingPool(context, name)
  printResult(context, report, describePool(report))
}

async function existingPool(context: Context, name: string): Promise<[PoolReport]> {
  const [report] = await readPools(context, name)
  if (report === undefined) throw failure(`there is no pool ${name}; see "raft-nginx pool list"`)
  return [report]
}

function describePool(report: PoolReport): string {
  const { name, pool, health, hits } = report
  const notes = [
    `${hits} hits`,
    modeOf(pool) !== 'on' && modeOf(pool),
    pool.check && `${pool.check.path} is checked by ${health?.checker ?? 'no member yet'}`,
    pool.expires && `ends ${pool.expires}`,
    pool.reason,
  ]
  const rows = pool.servers.flatMap(server => serverRows(server, report))
  const table = formatTable([['SERVER', 'WEIGHT', 'STATE', 'SHARE', 'HEALTH'], ...rows])
  return [`${name}: ${notes.filter(Boolean).join(', ')}`, table, ...hintsOf(report)].join('\n')
}

function hintsOf({ pool: { check, servers }, health }: PoolReport): string[] {
  const verdicts = Object.values(health?.servers ?? {})
  if (!check || verdicts.length === 0 || verdicts.some(({ healthy }) => healthy)) return []
  const isRefused = verdicts.some(({ detail }) => /^(?:status 4|TLS|ERR_SSL)/.test(detail))
  const host = hostOf(servers[0]?.address ?? '', check)
  return [
    'all servers fail their checks, so all that are up get requests',
    ...(isRefused ? [`the check has a Host header like ${host}; --check-host sets another`] : []),
  ]
}

/** One row for each of its addresses. */
function serverRows(server: PoolServer, { pool, health }: PoolReport): string[][] {
  const settings = [String(server.weight), server.state]
  const resolved = resolvedServers({ servers: [server] }, health)
  if (resolved.length === 0) return [[server.address, ...settings, '-', 'its name has no address']]
  const serving = pool.off || pool.dryRun ? [] : servingServers(pool, health)
  const total = serving.reduce((sum, { weight }) => sum + weight, 0)
  return resolved.map(({ address, weight }) => {
    const verdict = health?.servers[address]
    const word = verdict?.healthy ? 'healthy' : 'unhealthy'
    return [
      address === server.address ? address : `${server.address} (${address})`,
      ...settings,
      serving.some(one => one.address === address)
        ? `${Math.round((100 * weight) / total)} %`
        : '-',
      verdict ? `${word} since ${verdict.since.slice(0, 19)}Z: ${verdict.detail}` : 'not checked',
    ]
  })
}

export async function printUpstreams(context: Context): Promise<void> {
  const reports = await readPools(context)
  const servers = reports.flatMap(({ pool, health }) => resolvedServers(pool, health))
  const addresses = [...new Set(servers.map(server => server.address))].sort()
  const text = declaredUpstreams(addresses)
  printResult(context, { text }, text)
}
