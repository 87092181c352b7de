/** Starts a real nginx, rendered as an operator would do it, with three mock agents behind it. */

import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { pino } from 'pino'
import { SystemClock } from '../../../agent/src/lib/os/clock.ts'
import { relaySocketPath } from '../../../agent/src/lib/os/sockets.ts'
import { main } from '../../../agent/src/nginx/render-main.ts'
import { asNodeId } from '../../../agent/src/raft/types.ts'
import { HeartbeatFiles } from '../../../agent/src/server/heartbeat-files.ts'
import { plainLink } from '../../../agent/src/server/relay/agent-link.ts'
import { startRelay } from '../../../agent/src/server/relay/relay-server.ts'
import { NGINX } from '../../../agent/test/nginx-program.ts'
import { acceptsConnections } from '../../../scripts/lib/probe.ts'
import { childrenOf, commandLine, launch, type Started } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { MockAgent } from './mock-agent.ts'

export { NGINX }

const { GATEWAY_TEST_ENGINE = 'njs' } = process.env

const PORTS = { first: 31_100, count: 540 }
/** GATEWAY_TEST_ENGINE=qjs selects QuickJS. */
export const ENGINE = ['--js-engine', GATEWAY_TEST_ENGINE]

/** The part of tap's test object that the helpers use. */
export interface TestScope {
  teardown(end: () => unknown): void
}

export interface MockCluster {
  readonly folder: string
  readonly port: number
  readonly nginx: Nginx
  /** the agent on nginx's host (node0), reached by its unix socket */
  readonly localAgent: MockAgent
  readonly agent1: MockAgent
  readonly agent2: MockAgent
  /** Sets the leader that all three agents report; null: none. */
  setLeader(leader: MockAgent | null): void
  /** Number of requests that all agents have received. */
  requestCount(): number
  /** Renders again. @param args added to the renderer's command line */
  render(...args: string[]): Promise<number>
}

export const GATEWAYS = {
  node0: 'http://gateway0.example',
  node1: 'https://gateway1.example:8443/',
  node2: 'http://gateway2.example',
} as const

/** @param args added to the renderer's command line */
export async function startMockCluster(t: TestScope, ...args: string[]): Promise<MockCluster> {
  const folder = temporaryFolder(t)
  const agent = async (id: string) => {
    const started = await MockAgent.start(id, path.join(folder, `${id}.sock`))
    t.teardown(() => started.stop())
    return started
  }
  const localAgent = await agent('node0')
  const agent1 = await agent('node1')
  const agent2 = await agent('node2')
  const agents = [localAgent, agent1, agent2]
  const nodes = agents.map(({ status, address }) => ({ id: status.me.id, address }))
  const server = { socket: path.join(folder, 'node0.sock') }
  writeFileSync(
    path.join(folder, 'agent.json'),
    JSON.stringify({ node_id: 'node0', nodes, server }),
  )
  const port = await freePort()
  const prefix = path.join(folder, 'prefix')
  const render = (...more: string[]) =>
    main([
      ...['--config', path.join(folder, 'agent.json'), '--prefix', prefix],
      ...['--listen', `127.0.0.1:${port}`, '--nginx', NGINX, ...ENGINE, ...args, ...more],
    ])
  if ((await render()) !== 0) throw new Error('the rendered configuration was refused')
  const nginx = await Nginx.start(prefix, port)
  t.teardown(() => nginx.stop())
  const setLeader = (leader: MockAgent | null) => {
    for (const each of agents)
      each.status = { ...each.status, leader: leader && leaderStatus(leader) }
  }
  setLeader(agent1)
  const requestCount = () => agents.reduce((sum, each) => sum + each.requests.length, 0)
  return { folder, port, nginx, localAgent, agent1, agent2, setLeader, requestCount, render }
}

/** Starts a real relay beside nginx. @param known the members that it knows at first */
export async function startRelayOf(
  t: TestScope,
  { folder, agent1, agent2 }: MockCluster,
  known = [agent1, agent2],
): Promise<void> {
  const relay = await startRelay({
    path: relaySocketPath(path.join(folder, 'node0.sock')),
    mode: 0o600,
    logger: pino({ level: 'silent' }),
    linkTo: plainLink,
    members: async () =>
      known.map(({ status, address }) => ({
        id: asNodeId(status.me.id),
        address,
        raftBind: address,
      })),
  })
  t.teardown(() => relay.close())
}

/** Keeps real signs for the agent beside nginx, which does not forward writes. */
export function showHeartbeatFiles(t: TestScope, { folder, localAgent }: MockCluster): void {
  const heartbeatFiles = new HeartbeatFiles({
    socket: path.join(folder, 'node0.sock'),
    leadership: () => ({
      id: 'node0',
      leader: localAgent.status.leader?.id ?? null,
      forwards: false,
    }),
    clock: new SystemClock(),
    logger: pino({ level: 'silent' }),
  })
  t.teardown(() => heartbeatFiles.remove())
}

export function leaderStatus(agent: MockAgent): {
  id: string
  http: string
  gateway: string | null
} {
  const id = agent.status.me.id
  return {
    id,
    http: agent.address,
    gateway: new Map<string, string>(Object.entries(GATEWAYS)).get(id) ?? null,
  }
}

/** The directory is removed after the test. */
export function temporaryFolder(t: TestScope): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'raft-gw-'))
  t.teardown(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}

export class Nginx {
  readonly prefix: string
  readonly #master: Started

  private constructor(prefix: string, master: Started) {
    this.prefix = prefix
    this.#master = master
  }

  static async start(prefix: string, port: number): Promise<Nginx> {
    // Without -e, the new master of a binary upgrade writes the notices of njs to the error log.
    const args = ['-p', prefix, '-c', 'nginx.conf', '-e', '/dev/null', '-g', 'daemon off;']
    const nginx = new Nginx(prefix, launch({ program: NGINX, args }))
    // nginx listens before it writes its pid file and starts its workers.
    await until('nginx listens and has a worker', async () => {
      if (nginx.#master.ended() !== null) throw new Error(`nginx ended: ${nginx.#master.output()}`)
      return nginx.workers().length > 0 && (await acceptsConnections({ host: '127.0.0.1', port }))
    })
    return nginx
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    if (this.#master.ended() !== null) return
    const workers = this.workers()
    await this.#master.end(signal)
    if (signal !== 'SIGKILL') return
    // The workers of a killed master keep running, and hold its listening sockets.
    for (const worker of workers) process.kill(worker, signal)
    await until('the workers have ended', () => workers.every(hasEnded))
  }

  /** Process ids of all workers, including old ones that still serve a client. */
  workers(): number[] {
    return childrenOf(this.#master.pid)
  }

  /**
   * Waits until exactly `count` workers run, and returns their process ids. The cache manager and the cache loader do
   * not count.
   * @param ending process ids of killed workers to ignore; they may not have exited yet
   */
  async untilWorkers(count: number, ending: readonly number[] = []): Promise<number[]> {
    const isWorker = (pid: number) =>
      !ending.includes(pid) && commandLine(pid).includes('worker process')
    let found: number[] = []
    await until(`${count} workers run`, () => {
      found = this.workers().filter(isWorker)
      return found.length === count
    })
    return found
  }

  /** Resolves when the last old worker has exited. */
  async reload(): Promise<void> {
    const before = this.workers()
    this.#master.kill('SIGHUP')
    await until('old workers ended', () => {
      const now = this.workers()
      return now.length > 0 && !now.some(pid => before.includes(pid))
    })
  }

  log(name: 'access' | 'error'): string {
    return readFileSync(path.join(this.prefix, `logs/${name}.log`), 'utf8')
  }

  /** Lines of the error log that report a fault in the configuration or the scripts. */
  loggedErrors(): string[] {
    const lines = this.log('error').split('\n')
    return lines.filter(line => /\[(alert|emerg|crit)\]|js exception|\bjs:/.test(line))
  }
}

/** Gone, or a zombie: its sockets are closed and its children have a new parent by then. */
export function hasEnded(pid: number): boolean {
  return !/^State:\s+[^ZX\s]/m.test(textOf(`/proc/${pid}/status`))
}

/** Empty if there is no such file. */
export function textOf(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}

let given = 0

/**
 * Returns a port below the kernel's range for outgoing connections, so that a restarted process finds it free again.
 * Test files that run at the same time use separate ranges (`TEST_LANE`).
 */
export async function freePort(): Promise<number> {
  const { TEST_LANE = '0' } = process.env
  const first = PORTS.first + Number(TEST_LANE) * PORTS.count
  for (let attempt = 0; attempt < PORTS.count; attempt++) {
    const port = first + ((process.pid + given++) % PORTS.count)
    if (await isFree(port)) return port
  }
  throw new Error(`no free port from ${first} to ${first + PORTS.count - 1}`)
}

async function isFree(port: number): Promise<boolean> {
  const server = net.createServer()
  const listening = once(server, 'listening').then(
    () => true,
    () => false,
  )
  server.listen(port, '127.0.0.1')
  const free = await listening
  if (free) await new Promise(done => server.close(done))
  return free
}
