// tier: long

/** Changes of a site while its visitors hold WebSockets, each of which keeps an old worker alive. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import t, { type Test } from 'tap'
import { compilerLog } from '../../../../scripts/lib/compiler-server.ts'
import { gatewayPid } from '../../../../scripts/lib/gateway-server.ts'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { memoryOf, workersOf } from '../../../src/nginx/nginx-processes.ts'
import { hasReason } from '../../../src/sites/model/gateways/state.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { run, speaker } from '../../cli/harness.ts'
import { Served, startServers } from '../site/served.ts'

t.setTimeout(1_800_000)

const CHANGES = 200
const LIMIT_MB = 300
/** Above the sockets that stay, and below all: those of retired workers must not count. */
const CONNECTIONS = 100
const SITE = 'http://shop.example'
const MIB = 1024 * 1024

class Shop {
  readonly gateway: Served
  readonly sockets: Socket[] = []

  constructor(gateway: Served) {
    this.gateway = gateway
  }

  static async start(t: Test, settings: object): Promise<Shop> {
    const { app } = await startServers(t)
    const shop = new Shop(await Served.start(t, settings))
    t.teardown(() => {
      for (const socket of shop.sockets) socket.destroy()
    })
    await shop.gateway.write({ 'pool/app': { servers: [{ address: app }] } })
    await shop.change(0)
    return shop
  }

  /** Returns when nginx runs it. */
  change(version: number, more: Partial<Site> = {}): Promise<void> {
    const headers = { 'X-Version': `${version}` }
    const site: Site = { tls: 'off', pool: 'app', connectionsPerClient: CONNECTIONS, headers }
    return this.gateway.write({ 'site/shop.example': { ...site, ...more } })
  }

  async openSocket(): Promise<void> {
    const headers = { Connection: 'Upgrade', Upgrade: 'websocket' }
    const request = this.gateway.open(`${SITE}/ws`, { headers }).end()
    request.on('response', ({ statusCode }) => request.destroy(new Error(`status ${statusCode}`)))
    const [, socket] = await once(request, 'upgrade')
    this.sockets.push(socket.on('error', () => {}).resume())
  }

  async version(): Promise<number> {
    return Number((await this.gateway.visit(SITE)).headers['x-version'])
  }

  /** Of each old worker. */
  oldMb(): number[] {
    const workers = workersOf(gatewayPid(this.gateway.node) ?? 0)
    return workers.filter(({ isDraining }) => isDraining).map(({ pid }) => memoryOf(pid) / MIB)
  }

  async moveTo(address: string): Promise<void> {
    const endpoint = ['-e', agentUrl(this.gateway.node), '--timeout', '60']
    const { code, stderr } = await run([...endpoint, 'pool', 'set', 'app', address, '--force'])
    if (code !== 0) throw new Error(stderr)
  }

  async isPlain(): Promise<boolean> {
    const { stdout } = await run([
      '-e',
      agentUrl(this.gateway.node),
      'explain',
      `${SITE}:${this.gateway.ports.http}/`,
    ])
    return /\bform +plain/.test(stdout)
  }

  reloads(): number {
    return this.log().split('reloaded nginx').length - 1
  }

  log(): string {
    return readFileSync(compilerLog(this.gateway.node), 'utf8')
  }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

t.test(`${CHANGES} changes arrive, and old workers stay within their memory`, async t => {
  const shop = await Shop.start(t, { old_workers_mb: LIMIT_MB })
  const { gateway, sockets } = shop
  const missed: number[] = []
  const peak = { totalMb: 0, workerMb: 0 }
  for (let version = 1; version <= CHANGES; version++) {
    await shop.openSocket()
    await shop.change(version)
    if ((await shop.version()) !== version) missed.push(version)
    const old = shop.oldMb()
    peak.totalMb = Math.max(peak.totalMb, sum(old))
    peak.workerMb = Math.max(peak.workerMb, ...old)
  }
  t.strictSame(missed, [])
  // The workers of the last reload come on top, and a retired one may not have exited yet.
  t.ok(peak.totalMb < LIMIT_MB + 3 * peak.workerMb, JSON.stringify(peak))
  const open = sockets.filter(socket => !socket.closed)
  t.comment(`${open.length} sockets are open; peak ${JSON.stringify(peak)}`)
  t.ok(open.length >= Math.floor(LIMIT_MB / peak.workerMb), 'no more are closed than necessary')
  t.strictSame(
    open.map(socket => sockets.indexOf(socket)),
    [...sockets.keys()].slice(-open.length),
    'the newest stay',
  )
  const last = sockets.at(-1) as Socket
  last.write('echo')
  t.equal(`${await once(last, 'data')}`, 'echo')
  const report = await gateway.report()
  t.ok(hasReason(report, 'workers-retired'))
  t.equal(report.problem, '')
  t.match(shop.log(), /retired old workers of nginx/)

  const before = shop.reloads()
  await shop.change(CHANGES)
  await gateway.write({
    'deny/192.0.2.9': {},
    'pool/other': { servers: [{ address: '127.0.0.1:9' }] },
  })
  await until('the reload is left out', async () =>
    hasReason(await gateway.report(), 'old-workers'),
  )
  t.equal(shop.reloads(), before, 'changes that need no reload retire nothing')

  await shop.change(CHANGES, { paths: [{ path: '/admin', access: { allow: ['192.0.2.1'] } }] })
  t.equal(await gateway.status(`${SITE}/admin`), 403)
})

t.test('with "wait", a change waits until a socket is closed', async t => {
  const shop = await Shop.start(t, { old_workers: 'wait', old_workers_mb: 1 })
  await shop.openSocket()
  await shop.change(1)
  const changing = shop.change(2)
  await until('it waits', async () =>
    /set rules\.old_workers/.test((await shop.gateway.report()).waiting),
  )
  t.equal(await shop.version(), 1)
  t.equal(shop.sockets[0]?.closed, false)
  shop.sockets[0]?.destroy()
  await changing
  t.equal(await shop.version(), 2)
})

t.test(
  'changes of backends are active at once, close no socket, and cause few reloads',
  async t => {
    const shop = await Shop.start(t, { old_workers_mb: 1 })
    const { gateway, sockets } = shop
    const statuses = [201, 202]
    const backends = await Promise.all(
      statuses.map(status => speaker(t, (_, answer) => answer(status))),
    )
    const swap = async (times: number): Promise<void> => {
      for (let turn = 0; turn < times; turn++) {
        await shop.moveTo(backends[turn % 2].name)
        t.equal(await gateway.status(SITE), statuses[turn % 2])
        // The command may return before the reload, which would then cover several changes.
        const isLoaded = async () => (await gateway.report()).isSettled || !(await shop.isPlain())
        await until('a plain site has its reload', isLoaded)
      }
    }
    t.ok(await shop.isPlain())
    await shop.openSocket()
    const before = shop.reloads()
    await swap(6)
    t.equal(
      shop.reloads() - before,
      2,
      'one exceeds the bound of old workers, and one loads the snippets',
    )
    t.notOk(await shop.isPlain())
    t.equal(sockets[0]?.closed, false)

    sockets[0]?.destroy()
    await until('the site is plain again', () => shop.isPlain())
    await swap(14)
    t.ok(shop.reloads() - before <= 14, `${shop.reloads() - before} reloads`)
    t.notOk(await shop.isPlain(), 'a pool that keeps changing uses the snippets')
  },
)
