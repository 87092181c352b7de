/** Memory and reload time of an nginx with many `server` blocks. */

import { setTimeout as sleep } from 'node:timers/promises'
import { gatewayServer } from '../../lib/gateway-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { childrenOf } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { timeOf } from '../client.ts'
import { inRounds, median } from '../figures.ts'
import { totalPssOf } from '../host.ts'
import { startNginx } from '../servers/nginx.ts'
import { checkPool, checkRules, compile, siteOf, startFleet } from './fleet.ts'
import { pagePort } from './pages.ts'
import { LISTS, PORTS, PROXY, pidOf, plainTables } from './plain.ts'
import { POOL, poolOf, STRICT_PATH, siteRules } from './rule-sets.ts'
import type { Stage } from './stage.ts'
import { HOST } from './visitors.ts'

export const SERVERS = 1_000
/** Few, because long lists would be in the gateway without rules too, and hide what the servers cost. */
const ENTRIES = 10
const RELOADS = 7
/** The compiler reads the configuration after each reload. That shall not slow down the next one. */
const PAUSE_MS = 500
const RELOAD_MS_MAX = 120_000

export interface Weight {
  /** proportional set size of master and worker */
  readonly memoryMiB: number
  /** from the signal until there is a new worker */
  readonly reloadMs: number
}

export type Weights = Readonly<Record<'withRules' | 'without' | 'plain', Weight>>

function servers(block: (name: string) => string): string {
  const names = Array.from({ length: SERVERS }, (_, at) =>
    at === SERVERS - 1 ? HOST : `site${at}.example`,
  )
  return `server_names_hash_max_size 8192; server_names_hash_bucket_size 128;\n${names.map(block).join('\n')}`
}

export async function measureManyServers({ session, origin }: Stage): Promise<Weights> {
  const server = (port: number, name: string, lines: string): string =>
    `server { listen 127.0.0.1:${port}; server_name ${name}; ${lines} }`
  const bare = `location / { proxy_pass http://${origin.servers[0]}; }`
  const site = (node: NodePlace, at: number): string =>
    servers(name =>
      at === 0 ? siteOf(pagePort(node), POOL, name) : server(pagePort(node), name, bare),
    )
  const fleet = await startFleet(session, 'auto', site)
  await compile(fleet, [poolOf(origin.servers), ...siteRules(ENTRIES)])
  const [withRules, without] = fleet.nodes as readonly [NodePlace, NodePlace]

  const port = session.basePort + PORTS.many
  const own = `${LISTS} location ${STRICT_PATH} { limit_req zone=strict; ${PROXY} } location / { ${PROXY} }`
  const http = `${plainTables(origin.servers, ENTRIES)} ${servers(name => server(port, name, own))}`
  const plain = await startNginx(session, port - 1, '', http)

  const masters = [gatewayServer(withRules), gatewayServer(without), plain].map(pidOf)
  const timesMs = await inRounds(masters, RELOADS, reload)
  for (const each of [pagePort(withRules), port]) {
    await checkRules(each)
    await checkPool(each, origin.servers)
  }
  const [one, two, three] = masters.map((pid, at) => ({
    memoryMiB: totalPssOf([pid, ...childrenOf(pid)]),
    reloadMs: median(timesMs[at] ?? []),
  })) as [Weight, Weight, Weight]
  return { withRules: one, without: two, plain: three }
}

/** @returns the time until there is a new worker, ms */
async function reload(master: number): Promise<number> {
  const old = childrenOf(master)
  const ms = await timeOf(async () => {
    process.kill(master, 'SIGHUP')
    for (
      const endMs = performance.now() + RELOAD_MS_MAX;
      performance.now() < endMs;
      await sleep(1)
    ) {
      if (childrenOf(master).some(pid => !old.includes(pid))) return
    }
    throw new Error(`the nginx ${master} does not reload`)
  })
  await until('the old worker has exited', () => !childrenOf(master).some(pid => old.includes(pid)))
  await sleep(PAUSE_MS)
  return ms
}
