/** The rates of a site at the gateways where its visitors arrive. */

import type { NodePlace } from '../../../lib/layout.ts'
import type { Job } from '../../load/job.ts'
import type { Session } from '../../session.ts'
import type { Part } from '../part.ts'
import { ADDRESSES, DEPOSIT, SITE_JOBS } from './accounts.ts'
import { Published, ROUTED, siteOf } from './published.ts'
import { type Load, loadText, type Options, Rows, setsInTurns } from './rows.ts'
import { startWorkerd } from './workerd.ts'

const GUARDED = 'guarded.test'
const OPEN = 'open.test'
const PAGE = 'a page of the backend'

const LABELS = {
  commands: 'commands/s at three gateways',
  queries: 'queries/s at three gateways',
  port: "commands/s at the store's port",
  leader: 'commands/s at the leader',
  follower: 'commands/s at a follower',
  route: 'commands/s through a Hono route',
  get: 'commands/s through a GET route',
  getAtFollower: 'commands/s through a GET route at a follower',
  guarded: 'requests/s that a machine guards',
  open: 'unguarded requests/s',
}
type Name = keyof typeof LABELS

export async function measureGateways(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const peer = await rows.attempt('workerd', () => startWorkerd(session, session.basePort + 2))
  const cluster = await Published.start(session, options, { site: backendOf })
  const ownLoads = await loadsOf(cluster)
  const other = await Published.startCompared(session, options, { site: backendOf })
  const [own, compared, workerd] = await setsInTurns(options, [
    ownLoads,
    other ? await loadsOf(other) : {},
    peer ? { commands: cluster.load(peer.deposits), queries: cluster.load(peer.balances) } : {},
  ])
  if (workerd.commands && workerd.queries) {
    rows.addRates(`${LABELS.commands}, against workerd`, own.commands, workerd.commands, 1.2)
    rows.addRates(`${LABELS.queries}, against workerd`, own.queries, workerd.queries, 2)
  }
  rows.addRatio(`${LABELS.follower}, against the leader`, own.follower, own.leader, 0.75)
  rows.addRatio(`${LABELS.leader}, against the store's port`, own.leader, own.port, 0.9)
  rows.addRatio(`${LABELS.route}, against without`, own.route, own.leader, 0.7)
  rows.addRatio(`${LABELS.getAtFollower}, against the leader`, own.getAtFollower, own.get)
  rows.addRatio(`${LABELS.guarded}, against unguarded`, own.guarded, own.open)
  for (const name of Object.keys(LABELS) as Name[])
    rows.addCompared(LABELS[name], own[name], compared[name])
  const clients = loadText(options, `a site, from ${ADDRESSES.length} addresses`)
  const guard = 'the guard is a route with one query, at three gateways'
  return { ...rows.report(), method: `${clients}; ${guard}; ${peer?.version ?? 'no workerd'}` }
}

/** Adds the sites of a backend, with and without a guard. */
async function loadsOf(cluster: Published): Promise<Record<Name, Load>> {
  const backend = ['--to', `127.0.0.1:${backendPortOf(cluster.leader)}`]
  await cluster.addSite(OPEN, backend)
  await cluster.addSite(GUARDED, [...backend, '--auth-url', 'machine:routed/check'])
  const { commands, queries } = SITE_JOBS
  const endpoint = siteOf(cluster.leader)
  const atFollower = siteOf(cluster.follower)
  const endpoints = cluster.accounts.nodes.map(siteOf)
  const get = { ...queries, get: { path: '/visit', host: ROUTED } }
  return {
    commands: cluster.load({ ...commands, endpoints }),
    queries: cluster.load({ ...queries, endpoints }),
    port: cluster.load({ post: DEPOSIT }),
    leader: cluster.load({ ...commands, endpoint }),
    follower: cluster.load({ ...commands, endpoint: atFollower }),
    route: cluster.load({ post: { ...commands.post, path: '/pay', host: ROUTED }, endpoint }),
    get: cluster.load({ ...get, endpoint }),
    getAtFollower: cluster.load({ ...get, endpoint: atFollower }),
    guarded: cluster.load({ ...pagesOf(GUARDED), endpoints }),
    open: cluster.load({ ...pagesOf(OPEN), endpoints }),
  }
}

export function backendPortOf({ gatewayPort }: NodePlace): number {
  return gatewayPort + 1
}

export function backendOf(node: NodePlace): string {
  return `server { listen 127.0.0.1:${backendPortOf(node)}; access_log off; return 200 '${PAGE}'; }`
}

export function pagesOf(host: string): Partial<Job> {
  return { load: 'reads', valueBytes: PAGE.length, get: { path: '/', host } }
}
