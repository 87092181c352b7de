/** A ban every second for a long time, while visitors use all three gateways. */

import { gatewayServer } from '../../../lib/gateway-server.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { runningPid } from '../../../lib/processes.ts'
import { figure, median, quantile, table, thousands } from '../../figures.ts'
import { totalPssOf } from '../../host.ts'
import { familyOf } from '../../servers/cluster.ts'
import type { Session } from '../../session.ts'
import { compile, helpersOf, pagePort, startFleet, workersOf } from '../fleet.ts'
import { PORTS } from '../plain.ts'
import { type Report, verdict } from '../report.ts'
import { AMPLE_RATE, limitOnAll, POOL, poolOf, siteRules } from '../rule-sets.ts'
import { HOST } from '../visitors.ts'
import { type BanCounts, banEverySecond } from './bans.ts'
import { type ClientCounts, visit } from './clients.ts'
import { startSoakOrigin } from './origin.ts'
import { FAULTS, type Fault, Run } from './run.ts'

const WATCH_PAUSE_MS = 250
const MEMORY_EVERY = 20
const PROGRESS_EVERY = 240
/** A closed connection further from a reload than this is not the race of that reload. */
const RACE_MS = 10_000

interface Watched {
  readonly node: NodePlace
  readonly reloadsMs: readonly number[]
  readonly mostOldWorkers: number
  /** the proportional set sizes over time, by process */
  readonly memoryMiB: ReadonlyMap<string, readonly number[]>
}

/** A server as pools.md shows it. With a temporary file, a download would not keep its backend's connection open. */
function site(node: NodePlace): string {
  const { NGINX_JS_ENGINE: engine } = process.env
  return `server {
    listen 127.0.0.1:${pagePort(node)};
    server_name ${HOST};
    ${engine === 'qjs' ? 'js_engine qjs;' : ''}
    proxy_max_temp_file_size 0;
    include snippets/raft-nginx/rules.conf;
    location / { set $raft_pool ${POOL}; include snippets/raft-nginx/pool.conf; }
  }`
}

export async function soak(
  session: Session,
  { minutes, entries }: { readonly minutes: number; readonly entries: number },
): Promise<Report> {
  const port = session.basePort + PORTS.soak
  const origin = await startSoakOrigin(session, [port, port + 1])
  // At this light load a gateway counts each hit. Two are told to work as under a heavy one.
  const settings = ({ id }: NodePlace) => (id === 'node0' ? {} : { rules: { exact_hits_below: 0 } })
  const fleet = await startFleet(session, { site, settings })
  await compile(fleet, [poolOf(origin.servers), ...siteRules(entries), limitOnAll(AMPLE_RATE)])
  const run = new Run(minutes * 60_000)
  const counts: ClientCounts = { requests: 0, streams: 0, races: [] }
  const [bans, watched] = await Promise.all([
    banEverySecond(run, fleet.nodes).finally(origin.hurry),
    Promise.all(fleet.nodes.map(node => watch(run, node))),
    ...fleet.nodes.map(node => visit({ run, node, origin, counts })),
  ]).finally(() => run.abort())
  const races = counts.races.filter(({ node, atMs }) => {
    const { reloadsMs = [] } = watched.find(each => each.node === node) ?? {}
    const isNear = reloadsMs.some(ms => Math.abs(ms - atMs) < RACE_MS)
    if (!isNear)
      run.note(
        'lost',
        `${node.id} closed a connection after ${Math.round(atMs)} ms, without a reload`,
      )
    return isNear
  })
  return reportOf(run, bans, { ...counts, races }, watched)
}

async function watch(run: Run, node: NodePlace): Promise<Watched> {
  const known = new Set(workersOf(node))
  const reloadsMs = [] as number[]
  const memoryMiB = new Map<string, number[]>()
  const running = Object.entries(helpersOf(node)).filter(
    ([, server]) => runningPid(server) !== null,
  )
  let mostOldWorkers = 0
  await run.repeat(WATCH_PAUSE_MS, turn => {
    const workers = workersOf(node)
    mostOldWorkers = Math.max(mostOldWorkers, workers.length - 1)
    for (const pid of workers.filter(each => !known.has(each))) {
      known.add(pid)
      reloadsMs.push(run.ms)
    }
    if (turn % MEMORY_EVERY !== 0) return
    for (const [name, server] of [['nginx', gatewayServer(node)] as const, ...running]) {
      const pids = familyOf(server)
      if (pids.length === 0) throw new Error(`the ${name} of ${node.id} has ended`)
      memoryMiB.set(name, [...(memoryMiB.get(name) ?? []), totalPssOf(pids)])
    }
    if (turn % PROGRESS_EVERY !== 0) return
    const sizes = [...memoryMiB].map(([name, all]) => `${name} ${figure(all.at(-1) ?? 0)} MiB`)
    const reloads = `${reloadsMs.length} reloads, ${workers.length - 1} old workers`
    console.error(
      `minute ${Math.round(run.ms / 60_000)}, ${node.id}: ${reloads}, ${sizes.join(', ')}`,
    )
  })
  return { node, reloadsMs, mostOldWorkers, memoryMiB }
}

function reportOf(
  run: Run,
  bans: BanCounts,
  clients: ClientCounts,
  watched: readonly Watched[],
): Report {
  const each = (textOf: (gateway: Watched) => string | number): string =>
    watched.map(textOf).join('; ')
  const gapsMs = watched.flatMap(({ reloadsMs }) =>
    reloadsMs.slice(1).map((ms, at) => ms - (reloadsMs[at] ?? 0)),
  )
  const unrepeated = clients.races.filter(race => !race.isRepeated).length
  const delays = [0.5, 0.99, 1].map(share => figure(quantile(bans.delaysMs, share)))
  const faults = Object.entries(FAULTS).map(([fault, label]) => {
    const count = run.faults[fault as Fault]
    return [label, thousands(count), verdict(count === 0)]
  })
  const memory = [...(watched[0]?.memoryMiB.keys() ?? [])].map(name => {
    const series = watched.map(({ memoryMiB }) => memoryMiB.get(name) ?? [])
    const quarter = (at: number): number[] =>
      series.flatMap(all =>
        all.slice(Math.floor((all.length * at) / 4), Math.ceil((all.length * (at + 1)) / 4)),
      )
    const sizes = [median(quarter(0)), median(quarter(3)), Math.max(...series.flat())]
    return [
      `memory of ${name}, MiB: first quarter; last quarter; most`,
      sizes.map(figure).join('; '),
      '',
    ]
  })
  const rows = [
    [`${run.lengthMs / 60_000} minutes, three gateways`, '', 'must be 0'],
    ['bans', thousands(bans.bans), ''],
    [
      'until a ban or removal is active on all gateways, ms: median; p99; most',
      delays.join('; '),
      '',
    ],
    [
      'requests on keepalive connections; on new ones',
      `${thousands(clients.requests)}; ${thousands(bans.checks)}`,
      '',
    ],
    ['WebSockets and downloads', thousands(clients.streams), ''],
    ...faults,
    [
      'lost requests with that race, which one client of two does not repeat',
      thousands(run.faults.lost + unrepeated),
      '',
    ],
    ['reloads of each gateway', each(({ reloadsMs }) => reloadsMs.length), ''],
    [
      'shortest time between two reloads of a gateway, s',
      gapsMs.length === 0 ? '' : figure(Math.min(...gapsMs) / 1000),
      '',
    ],
    ['most old workers of each gateway', each(({ mostOldWorkers }) => mostOldWorkers), ''],
    ...memory,
  ]
  const text = [table(rows), run.details.map(line => `- ${line}`).join('\n')].join('\n\n').trim()
  return { text, holds: Object.values(run.faults).every(count => count === 0) }
}
