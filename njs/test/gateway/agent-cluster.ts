/** Starts three real agents, each with a real nginx that has edge reads. */

import { spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { main as render } from '../../../agent/src/nginx/render-main.ts'
import { CALM } from '../../../agent/test/whole-cluster/harness.ts'
import { startAgent, writeAgentConfig } from '../../../scripts/lib/agent-server.ts'
import { RENDER_PROGRAM, useBuild } from '../../../scripts/lib/builds.ts'
import {
  DEFAULT_SHAPE,
  memberList,
  type NodePlace,
  type Place,
  placeOf,
} from '../../../scripts/lib/layout.ts'
import { kill } from '../../../scripts/lib/operations.ts'
import { probe } from '../../../scripts/lib/probe.ts'
import type { Started } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { ENGINE, freePort, NGINX, Nginx, type TestScope, temporaryFolder } from './mock-cluster.ts'
import { type RawAnswer, request, send } from './raw-client.ts'

export interface AgentNode {
  /** of nginx */
  readonly port: number
  /** of the agent */
  readonly httpPort: number
  readonly prefix: string
  readonly nginx: Nginx
  readonly agent: Started
  /** for `startAgent` and `launchRelay` */
  readonly place: NodePlace
}

export interface ClusterOptions {
  /** default: 3 */
  readonly nodes?: number
  /** further configuration files of a node's nginx: name → text */
  readonly sites?: (at: number) => ReadonlyMap<string, string>
  /** further settings below `edge` of a node's agent */
  readonly edge?: (at: number) => Readonly<Record<string, unknown>>
  /** public URLs of the gateways; default: none */
  readonly gateways?: readonly string[]
  /** the agents keep their data, so they can be restarted */
  readonly onDisk?: boolean
  /** workers of each nginx; default: 2 */
  readonly workers?: readonly number[]
  /** added to the renderer's command line */
  readonly args?: readonly string[]
  /** settings below `rules` of all agents */
  readonly rules?: Readonly<Record<string, unknown>>
  /** by node */
  readonly builds?: readonly Builds[]
}

/** Roots of the builds from which the parts of a node come. Default: this checkout. */
interface Builds {
  readonly agent?: string
  readonly renderer?: string
  /** default: those of the renderer */
  readonly scripts?: string
}

/** The layout of `scripts/cluster`, with single free ports. */
async function placeFor(
  t: TestScope,
  { nodes: count = 3, onDisk }: ClusterOptions,
): Promise<Place> {
  const shape = { ...DEFAULT_SHAPE, nodes: count, nginx: false, inMemory: onDisk !== true }
  const place = placeOf(temporaryFolder(t), shape)
  const nodes: NodePlace[] = []
  for (const node of place.nodes) {
    const httpPort = await freePort()
    const raftPort = await freePort()
    const gatewayPort = await freePort()
    nodes.push({ ...node, httpPort, raftPort, gatewayPort })
  }
  return { ...place, nodes }
}

/** @returns the exit status */
async function renderBy({ renderer, scripts }: Builds, words: string[]): Promise<number | null> {
  const engine = ENGINE.includes('qjs') ? 'qjs' : 'njs'
  const all = scripts ? [...words, '--bundle', `${scripts}/build/${engine}/gateway.js`] : words
  if (renderer === undefined) return render(all)
  const program = path.join(renderer, RENDER_PROGRAM)
  return spawnSync(process.execPath, [program, ...all], { stdio: ['ignore', 'ignore', 2] }).status
}

async function startNode(
  t: TestScope,
  cluster: Place,
  at: number,
  { sites, edge, gateways, workers, args = [], rules, builds }: ClusterOptions,
): Promise<AgentNode> {
  const place = cluster.nodes[at] as NodePlace
  const { prefix, configFile, httpPort, gatewayPort: port } = place
  for (const [name, text] of sites?.(at) ?? []) {
    mkdirSync(path.join(prefix, 'sites'), { recursive: true })
    writeFileSync(path.join(prefix, 'sites', name), text)
  }
  writeAgentConfig(cluster, place, {
    ...CALM,
    nodes: memberList(cluster, place).map((member, n) => ({ ...member, gateway: gateways?.[n] })),
    edge: { socket: place.edgeSocket, ...edge?.(at) },
    ...(rules && { rules }),
  })
  const where = ['--config', configFile, '--prefix', prefix, '--nginx', NGINX]
  const listen = ['--listen', `127.0.0.1:${port}`, '--edge-reads', '4m']
  const size = ['--workers', String(workers?.[at] ?? 2)]
  const own = builds?.[at] ?? {}
  if (own.agent) useBuild(place, own.agent)
  if ((await renderBy(own, [...where, ...listen, ...size, ...ENGINE, ...args])) !== 0) {
    throw new Error('the rendered configuration was refused')
  }
  const agent = await startAgent(place)
  // By its pid file, because a test may have started it again.
  t.teardown(() => kill(place))
  const nginx = await Nginx.start(prefix, port)
  t.teardown(() => nginx.stop())
  return { port, httpPort, prefix, nginx, agent, place }
}

/** Resolves when all agents are ready and the cluster accepts writes. */
export async function startAgentCluster(t: TestScope, options: ClusterOptions = {}) {
  const place = await placeFor(t, options)
  const nodes: AgentNode[] = []
  for (const at of place.nodes.keys()) nodes.push(await startNode(t, place, at, options))
  for (const { httpPort } of nodes) {
    const url = `http://127.0.0.1:${httpPort}/readyz`
    await until('the agent is ready', async () => (await probe(url))?.status === 200)
  }
  const post = (pairs: Readonly<Record<string, string>>, at = 0) =>
    postKeys(portOf(nodes, at), pairs)
  await until(
    'the cluster accepts writes',
    async () => (await post({ started: 'yes' })).status === 200,
  )
  return {
    nodes,
    post,
    /** Sends `PUT /v1/kv/<key>` to the first gateway; `body` is latin1. */
    put: (key: string, body: string, query = '', ...headers: string[]) => {
      const bytes = Buffer.from(body, 'latin1')
      const target = `/v1/kv/${encodeURI(key)}${query}`
      const head = request('PUT', target, `Content-Length: ${bytes.length}`, ...headers)
      return send(portOf(nodes, 0), Buffer.concat([Buffer.from(head, 'latin1'), bytes]))
    },
    remove: (key: string, at = 0) =>
      send(portOf(nodes, at), request('DELETE', `/key/${encodeURIComponent(key)}`)),
  }
}

export type AgentCluster = Awaited<ReturnType<typeof startAgentCluster>>

/** Sends `POST /key` to the gateway on this port. */
export function postKeys(
  port: number,
  pairs: Readonly<Record<string, string>>,
): Promise<RawAnswer> {
  const body = Buffer.from(JSON.stringify(pairs))
  const length = `Content-Length: ${body.length}`
  const head = request('POST', '/key', 'Content-Type: application/json', length)
  return send(port, Buffer.concat([Buffer.from(head), body]))
}

function portOf(nodes: readonly AgentNode[], at: number): number {
  const node = nodes[at]
  if (node === undefined) throw new Error(`there is no gateway ${at}`)
  return node.port
}
