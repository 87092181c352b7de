/** The rates of a module's routes at a follower's site, against the same application as one plain process behind that nginx. */

import { join } from 'node:path'
import { killServer, startServer } from '../../../lib/processes.ts'
import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import type { Job } from '../../load/job.ts'
import { familyOf } from '../../servers/cluster.ts'
import type { Session } from '../../session.ts'
import { MODULES } from '../deployments.ts'
import type { Part } from '../part.ts'
import { SITE_JOBS, SMALL_MB, writeAccounts } from './accounts.ts'
import { Published, ROUTED, siteOf } from './published.ts'
import { type Load, type Options, Rows, setsInTurns } from './rows.ts'

const PLAIN = 'plain.test'

export async function measureRoutes(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const cluster = await Published.start(session, options)
  const other = await Published.startCompared(session, options)
  const plainPids = await publishPlain(session, cluster)
  const serverPids = [...cluster.accounts.serverPids, ...plainPids]
  const [own, compared, plain] = await setsInTurns<string>(options, [
    loadsOf(cluster, options, ROUTED),
    other ? loadsOf(other, options, ROUTED) : {},
    loadsOf(cluster, options, PLAIN, { serverPids }),
  ])
  for (const [label, results] of Object.entries(own))
    rows.addRates(`${label}, against the plain process`, results, plain[label] ?? [])
  for (const [label, results] of Object.entries(own))
    rows.addCompared(label, results, compared[label])
  const method = `3 nodes; clients of a follower's site; ${options.repetitions} repetitions of ${options.seconds} s`
  return { ...rows.report(), method }
}

/** By the labels of their rows. */
function loadsOf(
  cluster: Published,
  { concurrency }: Options,
  host: string,
  more: Partial<Job> = {},
): Record<string, Load> {
  const common = { ...more, endpoint: siteOf(cluster.follower) }
  const reads = (path: string, clients: number): Load =>
    cluster.load({ ...SITE_JOBS.queries, ...common, get: { path, host }, concurrency: clients })
  const post = { ...SITE_JOBS.commands.post, path: '/pay', host }
  return {
    'reads/s of one client, one query': reads('/one', 1),
    'reads/s of one client, five queries in turn': reads('/five', 1),
    [`reads/s of ${concurrency} clients, one query`]: reads('/one', concurrency),
    [`writes/s of ${concurrency} clients`]: cluster.load({ ...common, post }),
  }
}

/** @returns the ids of its processes */
async function publishPlain(session: Session, cluster: Published): Promise<number[]> {
  const pathOf = (name: string): string => join(session.directory, `plain.${name}`)
  const database = writeAccounts(session, SMALL_MB)
  const port = session.basePort + 2
  const server = { pidFile: pathOf('pid'), mark: database }
  const args = [...process.execArgv, join(MODULES, 'plain-process.ts'), database, `${port}`]
  session.teardown(() => killServer(server))
  await startServer(server, { program: process.execPath, args, logFile: pathOf('log') })
  await until('the plain process responds', () => succeeds(port, { path: '/one' }))
  await cluster.addSite(PLAIN, ['--to', `127.0.0.1:${port}`])
  return familyOf(server)
}
