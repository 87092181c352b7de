/** A shop with a rule of every kind, on the first gateway of a cluster that has all its processes. */
import { createServer, type ServerResponse } from 'node:http'
import type { Test } from 'tap'
import { listen } from '../../../agent/src/lib/os/sockets.ts'
import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'
import { CALM, startCluster } from '../../../agent/test/whole-cluster/harness.ts'
import { agentServer } from '../../../scripts/lib/agent-server.ts'
import { compilerServer } from '../../../scripts/lib/compiler-server.ts'
import type { NodePlace, Shape } from '../../../scripts/lib/layout.ts'
import { runningPid } from '../../../scripts/lib/processes.ts'
import { relayServer } from '../../../scripts/lib/relay-server.ts'
import { freePort } from '../gateway/mock-cluster.ts'
import { Gateway, headerOf, type Reply, send } from './gateway.ts'

const site = (port: number) => `
set_real_ip_from 127.0.0.1;
real_ip_header X-Address;
absolute_redirect off;
server {
    listen 127.0.0.1:${port};
    include snippets/raft-nginx/rules.conf;
    location / { set $raft_pool shop; include snippets/raft-nginx/pool.conf; }
    location /split { set $raft_pool split; include snippets/raft-nginx/pool.conf; }
    location /.well-known/acme-challenge/ { return 200; }
    location /generation { return 200 $raft_cache_generation; }
}`

/** Answers with its name. It echoes on a WebSocket, and leaves the end of a `/download` to the test. */
async function startBackend(t: Test, name: string, downloads: ServerResponse[]): Promise<string> {
  const server = createServer({ keepAliveTimeout: 0 }, ({ url }, response) => {
    if (url !== '/download') return void response.end(name)
    downloads.push(response.writeHead(200, { 'X-Accel-Buffering': 'no' }))
    response.write('begin ')
  })
  server.on('upgrade', (_, socket) => {
    socket.write('HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n')
    socket.on('error', () => {}).pipe(socket)
  })
  const port = await freePort()
  await listen(server, { host: '127.0.0.1', port })
  t.teardown(() => server.close().closeAllConnections())
  return `127.0.0.1:${port}`
}

const BACKENDS = 4
const bannedIn = (edition: number) => `203.0.${edition >> 8}.${edition & 255}`

/** What visitors can observe, and its value under the rules of an edition. Each edition changes all of it. */
export const PROBES = {
  ban: (edition: number, banned: number) => (edition === banned ? '403' : '200'),
  redirect: (edition: number) => `/offers/${edition}`,
  header: (edition: number) => String(edition),
  maintenance: (edition: number) => `503 ${1000 + edition}`,
  pool: (edition: number) => `backend${edition % BACKENDS}`,
  canary: (edition: number) => `backend${(edition + 1) % BACKENDS}`,
}
export type Probe = keyof typeof PROBES

export async function startShop(t: Test, shape: Partial<Shape> = {}) {
  const downloads: ServerResponse[] = []
  const backends: string[] = []
  while (backends.length < BACKENDS)
    backends.push(await startBackend(t, `backend${backends.length}`, downloads))
  const settings = { ...(shape.nodes && CALM), rules: { exact_hits_below: 0 } }
  const cluster = await startCluster(
    t,
    { nodes: 1, relay: true, compiler: 'auto', ...shape },
    settings,
  )
  const gateway = new Gateway(cluster.nodes[0] as NodePlace)
  const port = await freePort()
  gateway.writeSite(site(port))
  await gateway.reload()

  const servers = (at: number) => ({ servers: [{ address: backends[at % BACKENDS] }] })
  const changesOf = (edition: number): RuleChange[] => [
    { kind: 'deny', id: bannedIn(edition - 1), rule: null },
    { kind: 'deny', id: bannedIn(edition), rule: {} },
    { kind: 'redirect', id: '/sale', rule: { to: `/offers/${edition}` } },
    { kind: 'header', id: '/marked/*', rule: { headers: { 'X-Edition': String(edition) } } },
    { kind: 'maintenance', id: 'closed.example', rule: { retryAfter: 1000 + edition } },
    { kind: 'purge', id: '/generation/*', rule: {} },
    { kind: 'limit', id: 'login', rule: { rate: '1/d', burst: 1, match: ['path:/login'] } },
    { kind: 'pool', id: 'shop', rule: servers(edition) },
    { kind: 'pool', id: 'next', rule: servers(edition + 1) },
    { kind: 'pool', id: 'split', rule: servers(edition + 2) },
    { kind: 'canary', id: 'split', rule: { to: 'next', percent: 100 } },
  ]

  const visit = (path: string, headers = {}, options = {}): Promise<Reply> =>
    send({ port, path, headers, ...options })
  /** @param banned the edition whose banned visitor asks */
  const observe = async (
    probe: Probe,
    banned: number,
    options = {},
  ): Promise<string | undefined> => {
    const get = (path: string, headers = {}) => visit(path, headers, options)
    if (probe === 'ban') return String((await get('/', { 'x-address': bannedIn(banned) })).status)
    if (probe === 'redirect') return headerOf(await get('/sale'), 'location')
    if (probe === 'header') return headerOf(await get('/marked/page'), 'x-edition')
    if (probe !== 'maintenance') return (await get(probe === 'pool' ? '/' : '/split')).body
    const reply = await get('/', { host: 'closed.example' })
    return `${reply.status} ${headerOf(reply, 'retry-after')}`
  }
  let visitors = 0

  return {
    cluster,
    gateway,
    port,
    downloads,
    visit,
    observe,
    /** Stores the rules of an edition, which is 1 or the one after the last. */
    publish: (edition: number) => gateway.change(changesOf(edition)),
    /** What a purge changes. */
    generation: async (options = {}) => (await visit('/generation/page', {}, options)).body,
    /** Sends the signal to the gateway's agent, relay and compiler. */
    signalOurs(signal: NodeJS.Signals): void {
      const pids = [agentServer, relayServer, compilerServer].map(server =>
        runningPid(server(gateway.node)),
      )
      if (pids.includes(null)) throw new Error(`a process does not run: ${pids}`)
      for (const pid of pids) process.kill(pid as number, signal)
    },
    /** What is not as this edition says, by single requests that are not repeated. */
    async faults(edition: number): Promise<string[]> {
      const seen: [what: string, is: unknown, right: unknown][] = []
      for (const probe of Object.keys(PROBES) as Probe[]) {
        seen.push([probe, await observe(probe, edition), PROBES[probe](edition, edition)])
      }
      seen.push(['lifted ban', await observe('ban', edition - 1), '200'])
      const challenge = await visit('/.well-known/acme-challenge/token', { host: 'closed.example' })
      seen.push(['ACME in maintenance', challenge.status, 200])
      visitors++
      const login = async () =>
        (await visit('/login', { 'x-address': `198.51.${visitors >> 8}.${visitors & 255}` })).status
      seen.push(['limit', [await login(), await login(), await login()].join(), '200,200,429'])
      return seen.filter(([, is, right]) => is !== right).map(([what, is]) => `${what}: ${is}`)
    },
  }
}

export type Shop = Awaited<ReturnType<typeof startShop>>
