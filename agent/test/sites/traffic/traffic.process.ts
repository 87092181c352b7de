// tier: long

/** Traffic and problems, with real nginx, compilers and backends, and with TLS between the members. */
import { once } from 'node:events'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { gatewayPid } from '../../../../scripts/lib/gateway-server.ts'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import {
  kill,
  killGateway,
  reloadGateway,
  start,
  startNginx,
} from '../../../../scripts/lib/operations.ts'
import { signalGroup } from '../../../../scripts/lib/processes.ts'
import { poll, until } from '../../../../scripts/lib/until.ts'
import { sendRequest } from '../../../src/lib/os/http-request.ts'
import type { TrafficDetail } from '../../../src/sites/model/traffic/api-types.ts'
import type { Fleet } from '../../../src/sites/status/fleet-types.ts'
import { run } from '../../cli/harness.ts'
import { parseMetrics } from '../../server/http/metrics-text.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

const TIMEOUT_MS = 300_000
const SITE = 'shop.example'
const SERVING = /^RaftNginx(?:NginxDown|PoolDown|SiteErrors|SiteNotServed)$/

t.setTimeout(TIMEOUT_MS)

class Backend {
  port = 0
  #server: Server | null = null

  async start(): Promise<string> {
    this.#server = createServer(({ url }, response) => {
      response.writeHead(Number(/^\/(\d{3})$/.exec(url ?? '')?.[1] ?? 200)).end('ok')
    })
    await once(this.#server.listen(this.port, '127.0.0.1'), 'listening')
    this.port = (this.#server.address() as AddressInfo).port
    return `127.0.0.1:${this.port}`
  }

  stop(): void {
    this.#server?.close().closeAllConnections()
  }
}

async function visit(node: NodePlace, path: string, times = 1, host = SITE): Promise<number[]> {
  const to = { host: node.host, port: node.sitePorts?.http ?? 0, headers: { Host: host } }
  const statuses: number[] = []
  while (statuses.length < times)
    statuses.push((await sendRequest({ ...to, path, timeoutMs: 20_000, bytesMax: 1e5 })).status)
  return statuses
}

async function scene(t: Test) {
  const cluster = await startCluster(t, { nodes: 3, peers: 'tls', compiler: 'auto' }, CALM)
  const backends = [new Backend(), new Backend()]
  t.teardown(() => backends.map(backend => backend.stop()))
  const servers = await Promise.all(backends.map(backend => backend.start()))
  const [url = ''] = cluster.nodes.map(agentUrl)
  const cli = (line: string) => run(['-e', url, '--timeout', '60', ...line.split(' ')])
  const get = async <Json>(path: string) => (await (await fetch(url + path)).json()) as Json
  const detail = (query = `site=${SITE}`) => get<TrafficDetail>(`/v1/traffic/detail?${query}`)
  /** Waits until `/v1/fleet` has exactly these. */
  const problems = async (...alerts: string[]) => {
    let found: Fleet['problems'] = []
    const isSo = async () => {
      await pause(200)
      found = (await get<Fleet>('/v1/fleet')).problems.filter(one => SERVING.test(one.alert))
      return found.map(({ alert }) => alert.slice(9)).join() === alerts.join()
    }
    if (await poll(isSo, 90_000)) return found
    throw new Error(`the problems are not [${alerts}], but ${JSON.stringify(found)}`)
  }
  const counted = (requests: number, query?: string) =>
    until(`${requests} requests are counted`, async () => {
      await pause(200)
      const found = await detail(query)
      return found.total.requests >= requests && found
    })
  return { cluster, backends, servers, url, cli, detail, problems, counted }
}

t.test('a site on three gateways', { timeout: TIMEOUT_MS }, async t => {
  const { cluster, backends, servers, url, cli, detail, problems, counted } = await scene(t)
  const { place, nodes } = cluster
  const [first, second, third] = nodes as [NodePlace, NodePlace, NodePlace]
  // On a busy host the reloads take longer than the command waits.
  const setSite = (options: string) =>
    until('the site is served', async () => (await cli(`site set ${SITE} ${options}`)).code === 0)
  await setSite(`--no-tls --no-check --to ${servers.join(' ')}`)

  await t.test('the counts are what visitors have sent', async t => {
    for (const node of nodes) await visit(node, '/', 20)
    await visit(first, '/404', 30)
    await visit(first, '/500')
    await visit(second, '/%1b%5b2J%c2%9b')
    await visit(third, '/other', 2)
    const found = await counted(94)
    const statuses = { '1xx': 0, '2xx': 63, '3xx': 0, '4xx': 30, '5xx': 1 }
    t.has(found, { total: { requests: 94, statuses, errors: 1, refused: 0 } })
    t.strictSame(found.missing, [])
    t.strictSame(
      found.gateways.map(({ name, requests }) => `${name} ${requests}`),
      ['node0 51', 'node2 22', 'node1 21'],
    )
    t.equal(
      found.servers.reduce((sum, { requests }) => sum + requests, 0),
      94,
    )
    t.has(found, { paths: [{ name: '/', requests: 60 }], addresses: [{ requests: 94 }] })
    const { stdout } = await cli(`top ${SITE} --range 1h`)
    t.match(stdout, /\(ok\), last hour: 94 requests/)
    t.notMatch(stdout, /[^\P{Cc}\n]/u)
    const { samples } = parseMetrics(await (await fetch(`${url}/metrics`)).text())
    t.equal(samples.get(`raft_nginx_site_requests_total{site="${SITE}",code="4xx"}`), 30)
    const logs = await cli(`site logs ${SITE} --status 5xx`)
    t.match(
      logs.stdout,
      /^time .*\n\S+ +node0 +127\S+ +500 .* GET \/500 +the backend answered 500\n$/,
    )
    t.match(
      (await cli(`site logs ${SITE} --path /other`)).stdout,
      /(?: node2 .* GET \/other\n.*){2}/,
    )
    t.notMatch((await cli('status')).stdout, /problem: (?:site|pool|nginx)/, 'a stray 500 is none')
  })

  await t.test('a silent member is named, and has lost nothing after its crash', async t => {
    await visit(third, '/', 3)
    await kill(third)
    await visit(third, '/', 3)
    const without = await until('it is named', async () => {
      const found = await detail()
      return found.missing.length > 0 && found
    })
    t.match(without.missing, [{ node: 'node2', reason: 'does not answer' }])
    t.strictSame(
      without.gateways.map(({ name }) => name),
      ['node0', 'node1'],
    )
    await start(place, third)
    t.has(await counted(100), { total: { requests: 100 } })
  })

  await t.test('every backend is dead, and all visitors get 502', async t => {
    for (const backend of backends) backend.stop()
    for (const node of nodes) t.strictSame(new Set(await visit(node, '/', 10)), new Set([502]))
    await until('the cause is shown', async () =>
      (await cli(`site logs ${SITE} --status 502`)).stdout.includes('connection refused'),
    )
    t.match(await problems('PoolDown', 'SiteErrors'), [
      { node: null, pool: SITE, detail: servers[0], remedy: "Start the pool's backends" },
      { node: null, site: SITE, detail: 'got a 5xx status', causedBy: `RaftNginxPoolDown/${SITE}` },
    ])
    const cause = /^problem: pool shop.example has no healthy backend.*this affects shop.example$/m
    await until('status has the cause, and only that', async () => {
      const { stdout } = await cli('status')
      return cause.test(stdout) && !stdout.includes('problem: site shop.example')
    })
    const status = await cli('status --json')
    t.equal(status.code, 0, 'scripts rely on the exit status')
    t.match(status.stdout, '"name":"RaftNginxPoolDown"')
    // Each gateway finds the dead pool by itself, and the site fails once all have.
    await until('top shows it', async () =>
      /^shop.example +failing/m.test((await cli('top')).stdout),
    )
    const { samples } = parseMetrics(await (await fetch(`${url}/metrics`)).text())
    t.equal(samples.get(`raft_nginx_server_healthy{pool="${SITE}",server="${servers[0]}"}`), 0)
    await Promise.all(backends.map(backend => backend.start()))
    await until('visitors are served', async () => {
      const statuses = await Promise.all(nodes.map(node => visit(node, '/')))
      return statuses.flat().every(status => status === 200)
    })
    t.strictSame(await problems(), [])
  })

  await t.test('maintenance is no problem', async t => {
    const before = (await detail()).total
    await setSite('--maintenance')
    t.strictSame(new Set(await visit(first, '/', 10)), new Set([503]))
    const found = await until('they are counted', async () => {
      const now = await detail()
      return now.total.refused >= before.refused + 10 && now
    })
    t.has(found, { total: { errors: before.errors }, sites: [{ health: 'off' }] })
    t.match(found.refusals, [{ rule: /^maintenance\//, requests: 10 }])
    await setSite('--maintenance off')
  })

  await t.test("the operator's own server is counted after one include", async t => {
    const socketPath = join(second.directory, 'own.sock')
    const server = `server { listen unix:${socketPath}; server_name own.example; include snippets/raft-nginx/traffic.conf; return 204; }\n`
    mkdirSync(join(second.prefix, 'sites'), { recursive: true })
    writeFileSync(join(second.prefix, 'sites/own.conf'), server)
    await reloadGateway(place, second)
    // The file exists before nginx listens, and also while the compiler runs `nginx -t`.
    await until('nginx has the server', () =>
      sendRequest({ socketPath, path: '/', timeoutMs: 20_000, bytesMax: 1e5 }).catch(() => null),
    )
    t.has(await counted(1, 'site=own.example'), { total: { requests: 1 } })
  })

  await t.test('a site that the gateways cannot serve', async t => {
    await cli('site set files.example --no-tls --directory /outside')
    await until('it is for this cause', async () => {
      const found = await problems(...nodes.map(() => 'SiteNotServed'))
      return found.every(({ detail }) => detail.includes('sites.roots'))
    })
    t.match((await cli('status')).stdout, /^problem: node2 .* site files.example/m)
    await cli('site remove files.example')
    t.strictSame(await problems(), [])
  })

  await t.test('an nginx that hangs, and one that was killed', async t => {
    const pid = gatewayPid(second) as number
    signalGroup(pid, 'SIGSTOP')
    const hanging = await problems('NginxDown').finally(() => signalGroup(pid, 'SIGCONT'))
    t.match(hanging, [{ node: 'node1', detail: 'hangs' }])
    await problems()
    await killGateway(second)
    t.match(await problems('NginxDown'), [
      { node: 'node1', detail: 'is down', remedy: 'Start nginx' },
    ])
    t.match((await cli('status')).stdout, 'problem: nginx on node1 is down')
    rmSync(join(second.directory, 'own.sock'))
    await startNginx(place, second)
    t.strictSame(await problems(), [])
  })
})
