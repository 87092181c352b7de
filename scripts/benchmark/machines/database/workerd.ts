/** The peer: one Durable Object with SQLite on workerd, which has one process and no replication. */

import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { killServer, startServer } from '../../../lib/processes.ts'
import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import { type Job, loopback } from '../../load/job.ts'
import { familyOf } from '../../servers/cluster.ts'
import { UNPACKED, unpackNpm } from '../../servers/packages.ts'
import type { Session } from '../../session.ts'
import { BALANCE, CREATE, DEPOSIT, FILL, ROWS_PER_MB } from '../deployed/accounts-sql.ts'
import { SITE_JOBS, SMALL_MB } from './accounts.ts'

const WORKER = `
export class Accounts {
  constructor({ storage: { sql } }) {
    this.sql = sql
    if (sql.exec("SELECT 1 FROM sqlite_master WHERE name = 'accounts'").toArray().length > 0) return
    sql.exec(${JSON.stringify(CREATE)})
    sql.exec(${JSON.stringify(FILL)}, ${Math.round(SMALL_MB * ROWS_PER_MB)})
  }
  async fetch(request) {
    if (request.method === 'GET') return Response.json(this.sql.exec(${JSON.stringify(BALANCE)}).one())
    await request.json()
    return Response.json(this.sql.exec(${JSON.stringify(DEPOSIT)}).one())
  }
}
export default {
  fetch: (request, { accounts }) => accounts.get(accounts.idFromName('all')).fetch(request),
}
`

function configOf(port: number, data: string): string {
  return `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")],
  services = [
    (name = "data", disk = (path = ${JSON.stringify(data)}, writable = true)),
    (name = "main", worker = (
      compatibilityDate = "2025-01-01",
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      bindings = [(name = "accounts", durableObjectNamespace = "Accounts")],
      durableObjectNamespaces = [(className = "Accounts", uniqueKey = "accounts", enableSql = true)],
      durableObjectStorage = (localDisk = "data"),
    )),
  ],
);
`
}

interface Workerd {
  readonly version: string
  readonly deposits: Partial<Job>
  readonly balances: Partial<Job>
}

export async function startWorkerd(session: Session, port: number): Promise<Workerd> {
  const root = join(UNPACKED, 'workerd')
  const program = join(root, 'node_modules/.bin/workerd')
  const failure = existsSync(program) ? null : unpackNpm('workerd', root)
  if (failure !== null) throw new Error(`cannot fetch it from npm: ${failure}`)

  const pathOf = (name: string): string => join(session.directory, 'workerd', name)
  const config = pathOf('config.capnp')
  mkdirSync(pathOf('data'), { recursive: true })
  writeFileSync(pathOf('worker.js'), WORKER)
  writeFileSync(config, configOf(port, pathOf('data')))
  const server = { pidFile: pathOf('pid'), mark: config }
  session.teardown(() => killServer(server))
  await startServer(server, { program, args: ['serve', config], logFile: pathOf('log') })
  const post = { path: '/deposit', body: '{}' }
  await until('workerd answers', () => succeeds(port, post))
  const [version = ''] = execFileSync(program, ['--version'], { encoding: 'utf8' }).split('\n')
  const aim = { endpoint: loopback(port), serverPids: familyOf(server) }
  return { version, deposits: { ...aim, post }, balances: { ...aim, ...SITE_JOBS.queries } }
}
