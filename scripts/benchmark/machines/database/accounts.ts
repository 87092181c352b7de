/** The state machine `accounts.ts` in one cluster, and the loads on it. */

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import { DATABASE_MIB } from '../../../../agent/src/types/machines.ts'
import { agentServer, newestLeader } from '../../../lib/agent-server.ts'
import { gatewayServer } from '../../../lib/gateway-server.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { until } from '../../../lib/until.ts'
import { type Call, send } from '../../client.ts'
import { command } from '../../edges/fleet.ts'
import { type Job, type JobResult, loopback } from '../../load/job.ts'
import { familyOf } from '../../servers/cluster.ts'
import { type ClusterOptions, type Session, startCluster } from '../../session.ts'
import { CREATE, FILL, ROWS_PER_MB } from '../deployed/accounts-sql.ts'
import { deployVersion } from '../deployments.ts'
import type { Load, Options } from './rows.ts'

export const SITE = 'accounts.test'
export const PATH = '/fsm/accounts'
export const DEPOSIT = { path: `${PATH}/deposit`, body: '{}' } satisfies Call
/** Of the visitors. */
export const ADDRESSES = Array.from({ length: 16 }, (_, at) => `127.0.1.${at + 1}`)
export const SITE_JOBS = {
  commands: { post: { path: '/deposit', body: '{}', host: SITE } },
  queries: {
    load: 'reads',
    valueBytes: '{"balance":1000}'.length,
    get: { path: '/balance', host: SITE },
  },
} satisfies Record<string, Partial<Job>>
export const KEYS = 10_000
export const SMALL_MB = 1
/** Before each measurement, in multiples of its time. */
const WARM_UP = 0.25

export function writeAccounts({ directory }: Session, megabytes: number): string {
  const file = join(directory, `accounts-${megabytes}.sqlite`)
  const db = new Database(file)
  db.exec(CREATE)
  db.prepare(FILL).run(Math.round(megabytes * ROWS_PER_MB))
  db.close()
  return file
}

/** Deploys the state machine with a small database. */
export async function deployAccounts(session: Session, leader: NodePlace): Promise<void> {
  const file = writeAccounts(session, SMALL_MB)
  await deployVersion(leader, 'accounts.ts', 1, ['--from', file])
  rmSync(file)
}

function processesOf(node: NodePlace): number[] {
  return [agentServer(node), gatewayServer(node)].flatMap(familyOf)
}

export class Accounts {
  readonly nodes: readonly NodePlace[]
  readonly #session: Session
  readonly #options: Options
  #version = 0

  constructor(session: Session, options: Options, nodes: readonly NodePlace[]) {
    this.#session = session
    this.#options = options
    this.nodes = nodes
  }

  /** Starts three gateways, by default on the first 300 ports of the session. */
  static async startSmall(
    session: Session,
    options: Options,
    cluster: ClusterOptions = {},
  ): Promise<Accounts> {
    const settings = { allow_machines: true }
    const { nodes } = await startCluster(session, { shortSockets: true, settings, ...cluster })
    const accounts = new Accounts(session, options, nodes)
    await accounts.importFile(writeAccounts(session, SMALL_MB))
    return accounts
  }

  get serverPids(): number[] {
    return this.nodes.flatMap(processesOf)
  }

  leader(): Promise<NodePlace> {
    return until('a leader', () => newestLeader(this.nodes))
  }

  /** Deletes it afterwards. */
  async importFile(file: string): Promise<void> {
    await this.deployNext(['--from', file, '--max-state', `${DATABASE_MIB.max}`])
    rmSync(file)
  }

  async deployNext(flags: readonly string[] = []): Promise<void> {
    await deployVersion(await this.leader(), 'accounts.ts', ++this.#version, flags)
  }

  /** @returns when it was sent, monotonic ms */
  async command(name: string, args: object): Promise<number> {
    const { gatewayPort } = await this.leader()
    const sentMs = performance.now()
    await send(gatewayPort, { path: `${PATH}/${name}`, body: JSON.stringify(args) })
    return sentMs
  }

  /** Publishes the state machine as `SITE`. @returns the leader's port for sites */
  async publish(): Promise<number> {
    const leader = await this.leader()
    await command(leader, ['site', 'set', SITE, '--no-tls', '--machine', 'accounts'])
    return leader.sitePorts?.http ?? 0
  }

  /** @param job what differs from writes of keys through the leader's nginx */
  load(job: Partial<Job>): Load {
    return async seconds => {
      const measureMs = seconds * 1_000
      const extent = { kind: 'timed', warmUpMs: WARM_UP * measureMs, measureMs } as const
      const what = (job.post ?? job.get)?.path ?? 'keys'
      return this.#session.load.runWithoutErrors(what, await this.#complete({ extent, ...job }))
    }
  }

  /** Unlike a load, it may have errors. */
  async run(job: Partial<Job> & Pick<Job, 'extent'>): Promise<JobResult> {
    return this.#session.load.run(await this.#complete(job))
  }

  async #complete(job: Partial<Job> & Pick<Job, 'extent'>): Promise<Job> {
    return {
      dialect: 'raft-nginx',
      endpoint: loopback((await this.leader()).gatewayPort),
      serverPids: this.serverPids,
      load: 'writes',
      keys: KEYS,
      valueBytes: 100,
      concurrency: this.#options.concurrency,
      ...job,
    }
  }
}
