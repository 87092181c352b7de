/** Compares the ways from nginx to the servers of a pool, and counts the connections that the servers get. */

import { declaredUpstreams } from '../../../agent/src/features/pools/cli/declared-upstreams.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { figure, inRounds, median, table, thousands } from '../figures.ts'
import { proxyTo } from '../servers/nginx.ts'
import { type Session, startCluster } from '../session.ts'
import {
  engineDirective,
  measurePage,
  PAGE,
  type PageSample,
  portOf,
  type RulesOptions,
  writeRules,
} from './fleet.ts'

const WAYS = [
  "nginx's own `upstream`",
  'pool, after `pool upstreams`',
  'pool, through the relay',
  'pool, directly',
]
const [OWN, DECLARED, RELAYED, DIRECT] = [0, 1, 2, 3]

type CountedSample = PageSample & { readonly connectionsPerThousand: number }

export async function measurePoolWays(
  session: Session,
  { seconds, repetitions }: RulesOptions,
): Promise<string> {
  /** Two for each way, all in the nginx of the second node. */
  const servers = WAYS.map((_, way) =>
    [1, 2].map(n => `127.0.0.1:${session.basePort + 100 + 2 * way + n}`),
  )
  const listens = servers
    .flat()
    .map(address => `listen ${address};`)
    .join(' ')
  const backend = `server { ${listens} location / { return 200 ${PAGE}; } location = /serial { return 200 $connection; } }`
  const site = (node: NodePlace, at: number) => (at === 0 ? siteOf(node, servers) : backend)
  const [node] = (await startCluster(session, { nodes: 2, site })).nodes
  const pools = [DECLARED, RELAYED, DIRECT].map(way => {
    const rule = { servers: servers[way]?.map(address => ({ address })), relay: way === RELAYED }
    return { kind: 'pool', id: `way${way}`, rule }
  })
  await writeRules(node, pools)
  // nginx numbers its connections, and this way makes a new one.
  const serial = async () =>
    Number(await (await fetch(`http://127.0.0.1:${portOf(node, DIRECT)}/serial`)).text())
  await until('the pools apply', async () => (await serial().catch(() => 0)) > 0)
  const samples = await inRounds(WAYS, repetitions + 1, async (_, way) => {
    const before = await serial()
    const sample = await measurePage(session, node, way, seconds)
    const connections = (await serial()) - before - 1
    return { ...sample, connectionsPerThousand: (1000 * connections) / sample.requests }
  })
  // The first round has warmed everything up.
  return reportOf(samples.map(ofWay => ofWay.slice(1)))
}

function siteOf(node: NodePlace, servers: readonly (readonly string[])[]): string {
  const own = servers[OWN]?.map(address => `server ${address};`).join(' ')
  const body = (way: number): string =>
    way === OWN
      ? proxyTo('own')
      : `include snippets/raft-nginx/rules-base.conf;
         location / { set $raft_pool way${way}; include snippets/raft-nginx/pool.conf; }`
  return [
    engineDirective(),
    `upstream own { ${own} keepalive 64; keepalive_requests 100000; }`,
    declaredUpstreams(servers[DECLARED] ?? []),
    ...WAYS.map((_, way) => `server { listen 127.0.0.1:${portOf(node, way)}; ${body(way)} }`),
  ].join('\n')
}

function reportOf(samples: readonly (readonly CountedSample[])[]): string {
  const rows = WAYS.map((name, way) => {
    const of = (field: keyof CountedSample) =>
      median(samples[way]?.map(sample => sample[field]) ?? [])
    return [
      name,
      thousands(of('perSecond')),
      figure(of('nginxUs')),
      figure(of('helpersUs')),
      thousands(of('connectionsPerThousand')),
    ]
  })
  const head = [
    'way',
    'requests/s',
    'nginx, µs',
    'agent and relay, µs',
    'new connections in 1,000 requests',
  ]
  return `A page of 1 kB from two servers on loopback, where a new connection costs least. One
worker; CPU time a request, medians:

${table([head, ...rows])}`
}
