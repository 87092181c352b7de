/** A cluster whose sites publish the state machines `accounts.ts` and `routed.ts`, and the same cluster of the build in `--compare`. */

import { agentStatus } from '../../../lib/agent-server.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import { command } from '../../edges/fleet.ts'
import { type Endpoint, type Job, loopback } from '../../load/job.ts'
import type { ClusterOptions, Session } from '../../session.ts'
import { deployVersion } from '../deployments.ts'
import { Accounts, ADDRESSES } from './accounts.ts'
import type { Load, Options } from './rows.ts'

export const ROUTED = 'routed.test'
/** The ports of the compared cluster follow those of the first. */
const CLUSTER_PORTS = 300

export class Published {
  readonly accounts: Accounts
  readonly leader: NodePlace
  readonly follower: NodePlace
  readonly #term: number

  private constructor(accounts: Accounts, leader: NodePlace, term: number) {
    this.accounts = accounts
    this.leader = leader
    this.follower = accounts.nodes.find(node => node !== leader) as NodePlace
    this.#term = term
  }

  static async start(
    session: Session,
    options: Options,
    cluster: ClusterOptions = {},
  ): Promise<Published> {
    const accounts = await Accounts.startSmall(session, options, cluster)
    await accounts.publish()
    await deployVersion(await accounts.leader(), 'routed.ts', 1)
    const leader = await accounts.leader()
    const published = new Published(accounts, leader, (await statusOf(leader)).term)
    await published.addSite(ROUTED, ['--machine', 'routed'])
    return published
  }

  /** Null without `--compare`. */
  static async startCompared(
    session: Session,
    options: Options,
    cluster: ClusterOptions = {},
  ): Promise<Published | null> {
    if (options.compare === null) return null
    const basePort = session.basePort + CLUSTER_PORTS
    return Published.start(session, options, { ...cluster, build: options.compare, basePort })
  }

  /** Returns when each gateway serves the site. */
  async addSite(host: string, flags: readonly string[]): Promise<void> {
    await command(this.leader, ['site', 'set', host, '--no-tls', ...flags])
    const call = { path: '/one', headers: { Host: host } }
    for (const { port } of this.accounts.nodes.map(siteOf))
      await until(`${host} responds at port ${port}`, () => succeeds(port, call))
  }

  /** The load throws after an election, because its gateways may then have other roles. */
  load(job: Partial<Job>): Load {
    return async seconds => {
      const result = await this.accounts.load({ ...job, localAddresses: ADDRESSES })(seconds)
      if (result.unanswered > 0) throw new Error(`${result.unanswered} requests got no response`)
      const { term, role } = await statusOf(this.leader)
      if (term !== this.#term || role !== 'leader') throw new Error('the leader has changed')
      return result
    }
  }
}

export function siteOf({ sitePorts }: NodePlace): Endpoint {
  return loopback(sitePorts?.http ?? 0)
}

function statusOf(leader: NodePlace) {
  return until('the leader responds', () => agentStatus(leader))
}
