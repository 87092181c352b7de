import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { text } from 'node:stream/consumers'
import { listen } from '../../../agent/src/lib/os/sockets.ts'
import { launchCompiler } from '../../../scripts/lib/compiler-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { freePort, type TestScope } from '../gateway/mock-cluster.ts'
import { pasted, startSiteManager, type Visit } from '../rules/fleet.ts'

/** Answers with its name. */
export class Backend {
  readonly name: string
  readonly address: string
  /** `METHOD HOST TARGET BODY` of all requests but checks */
  readonly seen: string[] = []
  /** that have carried such requests */
  readonly connections = new Set<unknown>()
  /** ends of the answers to `/held` */
  readonly held: (() => void)[] = []
  isHealthy = true
  readonly #server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    text(request).then(
      body => this.#answer(request, body, response),
      () => {},
    )
  })

  constructor(name: string, port: number) {
    this.name = name
    this.address = `127.0.0.1:${port}`
    this.#server.on('upgrade', (_, socket) =>
      socket.end('HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhello'),
    )
  }

  static async start(t: TestScope, name: string): Promise<Backend> {
    const port = await freePort()
    const backend = new Backend(name, port)
    await listen(backend.#server, { host: '127.0.0.1', port })
    t.teardown(() => backend.#server.close().closeAllConnections())
    return backend
  }

  #answer(
    { method, url, headers, socket }: IncomingMessage,
    body: string,
    response: ServerResponse,
  ): void {
    if (url === '/health') {
      response.writeHead(this.isHealthy ? 200 : 500).end()
      return
    }
    this.seen.push(`${method} ${headers.host} ${url} ${body}`.trim())
    this.connections.add(socket)
    if (headers['x-drop']?.includes(this.name)) socket.destroy()
    else if (url === '/held') this.held.push(() => response.end(this.name))
    else response.setHeader('Set-Cookie', 'own=1').end(this.name)
  }
}

function sites(port: number, fallback: Backend): string {
  const documented = ['Pools', 'Canaries', 'Your own proxy settings'].map(heading =>
    pasted('your-own-nginx.md', heading).replace('listen 80;', `listen 127.0.0.1:${port};`),
  )
  const pool = (name: string) => `set $raft_pool ${name}; include snippets/raft-nginx/pool.conf;`
  return `${documented.join('')}
    server {
      listen 127.0.0.1:${port};
      server_name limited.example;
      include snippets/raft-nginx/rules.conf;
      set $raft_pool shop;
      location / { limit_except GET { allow all; } include snippets/raft-nginx/pool.conf; }
    }
    upstream old { server ${fallback.address}; }
    server {
      listen 127.0.0.1:${port} default_server;
      include snippets/raft-nginx/rules.conf;
      error_page 502 503 /sorry;
      location = /sorry { return 200 sorry; }
      location / { ${pool('shop')} }
      location /named { ${pool('$arg_pool')} }
      location /streamed { ${pool('shop')} proxy_request_buffering off; }
      location /guarded { auth_request /guard; ${pool('shop')} }
      location = /guard { internal; ${pool('guard')} }
      location /files { try_files /none @app; }
      location @app { ${pool('shop')} }
      location /moving { set $raft_pool_fallback old; ${pool('moving')} }
    }`
}

/** @param isCompiled each change is compiled before a case goes on; otherwise no compiler runs */
export async function startPoolFleet(t: TestScope, isCompiled: boolean) {
  const a = await Backend.start(t, 'a')
  const b = await Backend.start(t, 'b')
  const c = await Backend.start(t, 'c')
  const rules = { exact_hits_below: 0 }
  const fleet = await startSiteManager(t, { site: port => sites(port, c), rules })
  for (const { place } of isCompiled ? fleet.nodes : []) {
    const compiler = await launchCompiler(place)
    t.teardown(() => compiler.end())
  }
  const compile = async (): Promise<void> => {
    if (!isCompiled) return
    await until('every gateway runs the compiled rules', async () => {
      return (await fleet.cli('rules', 'compile')).code === 0
    })
  }
  await compile()
  const visit = (at: number, path: string, options: Visit = {}) =>
    fleet.get(at, path, { host: 'other.example', ...options })
  let marks = 0
  /** Waits until all gateways have every earlier change. */
  const settle = async (): Promise<void> => {
    // Pools that change together reach nginx in the order of their names.
    const id = `z-mark${marks++}`
    await fleet.change({ kind: 'pool', id, rule: { servers: [{ address: c.address }] } })
    await fleet.untilAll(`/named?pool=${id}`, { host: 'other.example' }, page => page.body === 'c')
  }
  return {
    ...fleet,
    scope: t,
    isCompiled,
    compile,
    a,
    b,
    c,
    visit,
    settle,
    /** Runs a command that must succeed, and waits for its effect. */
    async run(line: string): Promise<void> {
      await until(line, async () => {
        const { code, stderr } = await fleet.cli(...line.split(' '))
        // 3: an election
        if (code !== 0 && code !== 3) throw new Error(`${line}: ${stderr}`)
        return code === 0
      })
      await settle()
      await compile()
    },
    /** The sorted answers to `count` requests, such as `abbb`. */
    async answers(at: number, count: number, path = '/', options: Visit = {}): Promise<string> {
      const bodies: string[] = []
      while (bodies.length < count) bodies.push((await fleet.get(at, path, options)).body)
      return bodies.sort().join('')
    },
  }
}

export type PoolFleet = Awaited<ReturnType<typeof startPoolFleet>>
