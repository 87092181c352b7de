/** The rates of a site at the gateways where its visitors arrive. */

import { agentStatus } from '../../../lib/agent-server.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import { command } from '../../edges/fleet.ts'
import { type Endpoint, type Job, loopback } from '../../load/job.ts'
import type { Session } from '../../session.ts'
import { deployVersion } from '../deployments.ts'
import type { Part } from '../part.ts'
import { Accounts, ADDRESSES, DEPOSIT, SITE, SITE_JOBS } from './accounts.ts'
import { inTurns, type Load, loadText, type Options, Rows } from './rows.ts'
import { startWorkerd } from './workerd.ts'

const ROUTED = 'routed.test'
const GUARDED = 'guarded.test'
const OPEN = 'open.test'
const PAGE = 'a page of the backend'

export async function measureGateways(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const peer = await rows.attempt('workerd', () => startWorkerd(session, session.basePort + 300))
  const accounts = await Accounts.startSmall(session, options, { site: backendOf })
  await publishSites(accounts)
  const leader = await accounts.leader()
  const follower = accounts.nodes.find(node => node !== leader) as NodePlace
  const load = await loadsUnder(leader, accounts)
  const { commands, queries } = SITE_JOBS
  const endpoint = siteOf(leader)
  const endpoints = accounts.nodes.map(siteOf)
  const loads = {
    port: load({ post: DEPOSIT }),
    leader: load({ ...commands, endpoint }),
    follower: load({ ...commands, endpoint: siteOf(follower) }),
    route: load({ post: { ...commands.post, path: '/pay', host: ROUTED }, endpoint }),
    commands: load({ ...commands, endpoints }),
    queries: load({ ...queries, endpoints }),
    guarded: load({ ...pagesOf(GUARDED), endpoints }),
    open: load({ ...pagesOf(OPEN), endpoints }),
  }
  const rates = await inTurns(options, {
    ...loads,
    ...(peer && { peerCommands: load(peer.deposits), peerQueries: load(peer.balances) }),
  })
  if (rates.peerCommands && rates.peerQueries) {
    const spread = 'at three gateways, against workerd'
    rows.addRates(`commands/s ${spread}`, rates.commands, rates.peerCommands, 1.2)
    rows.addRates(`queries/s ${spread}`, rates.queries, rates.peerQueries, 2)
  }
  rows.addRatio('commands/s at a follower, against the leader', rates.follower, rates.leader, 0.75)
  rows.addRatio("commands/s at the leader, against the store's port", rates.leader, rates.port, 0.9)
  rows.addRatio('commands/s through a Hono route, against without', rates.route, rates.leader, 0.7)
  rows.addRatio('requests/s that a module guards, against unguarded', rates.guarded, rates.open)
  const clients = loadText(options, `a site, from ${ADDRESSES.length} addresses`)
  const guard = 'the guard is a route with one query, at three gateways'
  return { ...rows.report(), method: `${clients}; ${guard}; ${peer?.version ?? 'no workerd'}` }
}

function siteOf({ sitePorts }: NodePlace): Endpoint {
  return loopback(sitePorts?.http ?? 0)
}

function backendPortOf({ gatewayPort }: NodePlace): number {
  return gatewayPort + 1
}

function backendOf(node: NodePlace): string {
  return `server { listen 127.0.0.1:${backendPortOf(node)}; access_log off; return 200 '${PAGE}'; }`
}

function pagesOf(host: string): Partial<Job> {
  return { load: 'reads', valueBytes: PAGE.length, get: { path: '/', host } }
}

/** Returns when each gateway serves the sites of both modules, and a backend's with and without a guard. */
async function publishSites(accounts: Accounts): Promise<void> {
  await accounts.publish()
  const leader = await accounts.leader()
  await deployVersion(leader, 'routed.ts', 1)
  await command(leader, ['site', 'set', ROUTED, '--no-tls', '--machine', 'routed'])
  const backend = ['--no-tls', '--to', `127.0.0.1:${backendPortOf(leader)}`]
  await command(leader, ['site', 'set', OPEN, ...backend])
  await command(leader, ['site', 'set', GUARDED, ...backend, '--auth-url', 'machine:routed/check'])
  for (const { port } of accounts.nodes.map(siteOf)) {
    for (const host of [SITE, OPEN, GUARDED]) {
      const call = { path: '/balance', headers: { Host: host } }
      await until(`${host} responds at port ${port}`, () => succeeds(port, call))
    }
  }
}

/** The loads throw after an election, because their gateways may then have other roles. */
async function loadsUnder(
  leader: NodePlace,
  accounts: Accounts,
): Promise<(job: Partial<Job>) => Load> {
  const status = () => until('the leader responds', () => agentStatus(leader))
  const { term } = await status()
  return job => async seconds => {
    const result = await accounts.load({ ...job, localAddresses: ADDRESSES })(seconds)
    if (result.unanswered > 0) throw new Error(`${result.unanswered} requests got no response`)
    const now = await status()
    if (now.term !== term || now.role !== 'leader') throw new Error('the leader has changed')
    return result
  }
}
