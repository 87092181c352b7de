/** Gateways with compilers, and servers for them. With an old njs each change costs a reload, so one gateway stands for all three. */
import { chmodSync } from 'node:fs'
import { createServer, type Server, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { listen } from '../../../agent/src/lib/os/sockets.ts'
import { withoutMemory } from '../../../agent/test/nginx-program.ts'
import { launchCompiler } from '../../../scripts/lib/compiler-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { startAgentCluster } from '../gateway/agent-cluster.ts'
import { ENGINE, freePort, type TestScope, temporaryFolder } from '../gateway/mock-cluster.ts'
import { fetchPage, runCommand, type Visit } from '../rules/fleet.ts'

export const GATEWAYS = [0, 1, 2]

/** Answers with its name, and never closes an idle connection. */
export class App {
  readonly name: string
  readonly address: string
  /** requests for `/held` */
  readonly held: ServerResponse[] = []
  lastTarget = ''
  readonly #server: Server

  constructor(name: string, address: string) {
    this.name = name
    this.address = address
    this.#server = createServer({ keepAliveTimeout: 0 }, ({ url = '' }, response) => {
      this.lastTarget = url
      if (url.startsWith('/held')) this.held.push(response)
      else response.end(name)
    }).on('upgrade', (_, socket) => {
      socket.write('HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n')
      socket.on('error', () => {}).pipe(socket)
    })
  }

  static async start(t: TestScope, name: string, isOnSocket = false): Promise<App> {
    const folder = isOnSocket ? temporaryFolder(t) : null
    if (folder) chmodSync(folder, 0o755)
    const app = new App(name, folder ? `unix:${join(folder, 'App.sock')}` : await deadServer())
    await app.listen()
    t.teardown(() => app.stop())
    return app
  }

  listen(): Promise<void> {
    const [host = '', rest = ''] = this.address.split(':')
    if (host === 'unix') return listen(this.#server, { path: rest }, 0o666)
    return listen(this.#server, { host, port: Number(rest) })
  }

  stop(): void {
    this.#server.close().closeAllConnections()
  }

  release(): void {
    for (const response of this.held.splice(0)) response.end(this.name)
  }
}

export async function deadServer(): Promise<string> {
  return `127.0.0.1:${await freePort()}`
}

/** The parameter `pool` names the pool. */
export async function startGateways(t: TestScope) {
  const hasMemory = withoutMemory() === false
  const ports: number[] = []
  while (ports.length < (hasMemory ? GATEWAYS.length : 1)) ports.push(await freePort())
  const portOf = (at: number): number => ports[at % ports.length] ?? 0
  const site = (at: number): string => `${ENGINE.includes('qjs') ? 'js_engine qjs;' : ''}
    server {
      listen 127.0.0.1:${ports[at]};
      include snippets/raft-nginx/rules.conf;
      add_header X-Server $raft_pool_addr always;
      location / { set $raft_pool $arg_pool; include snippets/raft-nginx/pool.conf; }
    }`
  const { nodes } = await startAgentCluster(t, {
    nodes: ports.length,
    sites: at => new Map([['site.conf', site(at)]]),
    workers: [1, 2, 1],
    ...(!hasMemory && { args: ['--edge-reads', 'off'], edge: () => ({ socket: undefined }) }),
    rules: { exact_hits_below: 0, reload: hasMemory ? 'manual' : 'auto' },
  })
  for (const { place } of nodes) {
    const compiler = await launchCompiler(place)
    t.teardown(() => compiler.end())
  }
  const agents = nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
  const cli = (line: string) => runCommand(['--endpoint', agents.join(), ...line.split(' ')], '')
  const run = async (...lines: string[]): Promise<void> => {
    for (const line of lines) {
      await until(line, async () => {
        const { code, stderr } = await cli(line)
        // 3: an election, or a slow reload
        if (code !== 0 && code !== 3) throw new Error(`${line}: ${stderr}`)
        return code === 0
      })
    }
  }
  const compile = () => until('compiled', async () => (await cli('rules compile')).code === 0)
  await compile()
  const get = (at: number, path: string, visit: Visit = {}) => fetchPage(portOf(at), path, visit)
  return {
    nodes,
    portOf,
    agents,
    hasMemory,
    cli,
    run,
    compile,
    get,
    /** Runs the check as the last change is in force, and again when it is compiled. */
    async bothWays(check: (way: 'live' | 'compiled') => Promise<void>): Promise<void> {
      if (hasMemory) await check('live')
      await compile()
      await check('compiled')
    },
    /** The bodies for `count` requests, in their order. */
    async answers(at: number, count: number, ask: (turn: number) => [string, Visit?]) {
      let bodies = ''
      for (let turn = 0; turn < count; turn++) bodies += (await get(at, ...ask(turn))).body
      return bodies
    },
  }
}

export type Gateways = Awaited<ReturnType<typeof startGateways>>
