/** The three gateways of `scripts/bench sites`, set up as `raft-nginx init` does. */

import { execFile } from 'node:child_process'
import { get } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import type { RuleChange } from '../../../agent/src/model/rules/api-types.ts'
import { agentServer, newestLeader } from '../../lib/agent-server.ts'
import { compilerServer } from '../../lib/compiler-server.ts'
import { gatewayServer } from '../../lib/gateway-server.ts'
import { agentUrl, type NodePlace, ROOT } from '../../lib/layout.ts'
import type { Settings } from '../../lib/operations.ts'
import { childrenOf, commandLine, runningPid, type Server } from '../../lib/processes.ts'
import { relayServer } from '../../lib/relay-server.ts'
import { until } from '../../lib/until.ts'
import { writeRules } from '../rules/fleet.ts'
import { type Session, startCluster } from '../session.ts'
import { NO_SPOOL, pidOf } from './plain.ts'
import { DENIED, MOVED, STRICT_PATH, TARGET } from './rule-sets.ts'
import type { Side, Visitor } from './turns.ts'
import { HOST, PAGE_PATH, type PageRequest } from './visitors.ts'

export interface Fleet {
  readonly nodes: readonly NodePlace[]
  /** the measured one, a follower */
  readonly node: NodePlace
}

export interface Answer {
  readonly status: number
  readonly location: string | undefined
  readonly body: string
}

const COMPILE_SECONDS = 120

/** A server as pools.md shows it. */
export function siteOf(port: number, pool: string, name = HOST): string {
  return `server {
    listen 127.0.0.1:${port};
    server_name ${name};
    ${NO_SPOOL}
    include snippets/raft-nginx/rules.conf;
    location / { set $raft_pool ${pool}; include snippets/raft-nginx/pool.conf; }
  }`
}

export async function startFleet(
  session: Session,
  compiler: 'auto' | 'manual',
  site: (node: NodePlace, at: number) => string,
  settings: Settings = {},
): Promise<Fleet> {
  const { NGINX_JS_ENGINE: engine } = process.env
  const withEngine = (node: NodePlace, at: number): string =>
    site(node, at).replaceAll('server {', engine === 'qjs' ? '$& js_engine qjs;' : '$&')
  const { nodes } = await startCluster(session, {
    compiler,
    settings,
    site: withEngine,
    shortSockets: true,
  })
  const leader = await newestLeader(nodes)
  return { nodes, node: nodes.find(each => each !== leader) ?? nodes[0] }
}

/** Writes the changes, and returns when every gateway runs them compiled and its old workers have gone. */
export async function compile(
  { nodes, node }: Fleet,
  changes: readonly RuleChange[],
): Promise<void> {
  await writeRules(node, changes)
  const command = ['--endpoint', agentUrl(node), 'rules', 'compile', '--wait', `${COMPILE_SECONDS}`]
  const args = [join(ROOT, 'agent/dist/cli/raft-nginx.js'), ...command]
  const { NODE_OPTIONS: _, ...env } = process.env
  await promisify(execFile)(process.execPath, args, { env })
  await until('the old workers have exited', () =>
    nodes.every(each => workersOf(each).length === 1),
  )
}

export function workersOf(node: NodePlace): number[] {
  const children = childrenOf(pidOf(gatewayServer(node)))
  // A cache manager that has just been forked still has its master's title.
  return children.filter(pid => commandLine(pid).includes('worker process'))
}

export function helpersOf(node: NodePlace): Readonly<Record<string, Server>> {
  return { agent: agentServer(node), relay: relayServer(node), compiler: compilerServer(node) }
}

/** The gateway with those of its helpers that run. */
export function sideOf(node: NodePlace, visitor: () => Visitor): Side {
  const running = Object.entries(helpersOf(node)).flatMap(([name, server]) => {
    const pid = runningPid(server)
    return pid === null ? [] : [[name, pid] as const]
  })
  const pid = pidOf(gatewayServer(node))
  return { pid, hasWorkers: true, helpers: Object.fromEntries(running), visitor }
}

/** One request on a connection of its own. @param from an address on loopback */
export function ask(
  port: number,
  {
    path = PAGE_PATH,
    from = '127.0.0.1',
    host = HOST,
    headers,
  }: PageRequest & { from?: string } = {},
): Promise<Answer> {
  const target = {
    host: '127.0.0.1',
    port,
    path,
    localAddress: from,
    headers: { host, ...headers },
  }
  return new Promise((resolve, reject) => {
    get({ ...target, agent: false, signal: AbortSignal.timeout(30_000) }, response => {
      const status = response.statusCode ?? 0
      const { location } = response.headers
      text(response).then(body => resolve({ status, location, body }), reject)
    }).on('error', reject)
  })
}

/** @throws Error unless these servers, and no others, answer behind the proxy */
export async function checkPool(port: number, servers: readonly string[]): Promise<void> {
  const answered = new Set<string>()
  for (let turn = 0; turn < 32; turn++)
    answered.add(`127.0.0.1:${(await ask(port, { path: '/port' })).body}`)
  if (answered.size !== servers.length || !servers.every(each => answered.has(each)))
    throw new Error(
      `port ${port}: expected ${servers.join(' ')}, but got ${[...answered].join(' ')}`,
    )
}

/** @throws Error unless the proxy applies `siteRules` */
export async function checkRules(port: number): Promise<void> {
  await ask(port, { path: STRICT_PATH })
  const checks = {
    'deny list': (await ask(port, { from: DENIED })).status === 403,
    redirects: (await ask(port, { path: MOVED })).location?.endsWith(TARGET),
    limit: (await ask(port, { path: STRICT_PATH })).status === 429,
  }
  const missing = Object.entries(checks).flatMap(([name, holds]) => (holds ? [] : name))
  if (missing.length > 0) throw new Error(`port ${port} does not apply: ${missing.join(', ')}`)
}
