// tier: long

/** Each outage, for each kind of site, in each view. outages.process.ts has the same table with real nginx. */
import t from 'tap'
import { UDP_SILENCE } from '../../../src/sites/model/health/backend.ts'
import { siteHealth } from '../../../src/sites/model/health/site.ts'
import type { TrafficDetail } from '../../../src/sites/model/traffic/api-types.ts'
import { siteTable } from '../../../src/sites/site/cli/report.ts'
import { NGINX_STOPPED } from '../../../src/types/gateways/reasons.ts'
import type { FakeGateway } from '../traffic/fixtures.ts'
import type { Fields } from '../traffic/lines.ts'
import { SITE, SimulatedFleet } from './outages/simulated.ts'
import { type Kind, OUTAGES, type Outage } from './outages/table.ts'

const BACKENDS = ['192.0.2.8:9000', '192.0.2.9:9000'] as const
const [A, B] = BACKENDS
const SETTINGS: Readonly<Record<Kind, object>> = {
  http: { pool: SITE },
  php: { pool: SITE, protocol: 'fastcgi', directory: '/var/www/shop' },
  files: { directory: '/var/www/shop' },
  tcp: { pool: SITE, tcp: 5432 },
  udp: { pool: SITE, udp: 5353 },
}
const REFUSED = { healthy: false, detail: 'connection refused' }
const SECONDS = 35

t.setTimeout(300_000)

/** One site in a fleet, and what its visitors get on each gateway. */
class Scene {
  readonly fleet = new SimulatedFleet()
  readonly kind: Kind
  readonly first = this.fleet.gateways[0]
  readonly requests = new Map<FakeGateway, Fields[]>()

  constructor(kind: Kind) {
    this.kind = kind
  }

  async start(): Promise<this> {
    if (this.kind !== 'files') await this.checks({ healthy: true, detail: 'responds' })
    await this.change({})
    this.visitors(this.attempts(200))
    return this
  }

  change(settings: object): Promise<void> {
    const site = { tls: 'off', ...SETTINGS[this.kind], ...settings }
    return this.fleet.write({ [`site/${SITE}`]: site })
  }

  /** Stores the results of the backends' checks. Without results, the pool has no check. */
  checks(first?: object, second = first, pool = SITE): Promise<void> {
    const since = new Date(0).toISOString()
    const servers = first ? { [A]: { ...first, since }, [B]: { ...second, since } } : {}
    const check = first && { check: { path: this.kind === 'udp' ? 'udp' : 'tcp' } }
    return this.fleet.write({
      [`pool/${pool}`]: { servers: BACKENDS.map(address => ({ address })), ...check },
      [`health/${pool}`]: { checker: 'node0', servers, names: {} },
    })
  }

  /** One request to each backend. 502 and 504 are nginx's statuses for no response. */
  attempts(status: number, backends: readonly string[] = BACKENDS): Fields[] {
    const own = this.own(status)
    const header = status > 500 ? '-' : '0.003'
    const tried = { pool: SITE, header, upstreamStatus: `${status}` }
    return backends.map(server => (this.kind === 'files' ? own : { ...own, ...tried, server }))
  }

  /** A request that reaches no backend. */
  own(status: number, address = '198.51.100.1'): Fields {
    const isStream = this.kind === 'tcp' || this.kind === 'udp'
    return { status: `${status}`, address, ...(isStream && { path: '', request: null }) }
  }

  visitors(requests: Fields[], gateways: readonly FakeGateway[] = this.fleet.gateways): void {
    for (const gateway of gateways) this.requests.set(gateway, requests)
  }

  unreachable(gateways: readonly FakeGateway[] = this.fleet.gateways): void {
    for (const gateway of gateways) gateway.backendsAccept = false
    this.visitors(this.attempts(502), gateways)
  }

  failing(status: number): void {
    for (const gateway of this.fleet.gateways) gateway.startPage = false
    this.visitors(this.attempts(status))
  }

  /** The compilers of these gateways report a problem of the site. */
  lacking(reason: string, isServed: boolean, gateways: readonly FakeGateway[]): void {
    const siteProblems = [{ sites: [SITE], isServed, problem: reason, reason, subjects: ['/x'] }]
    for (const { rules } of gateways) Object.assign(rules ?? {}, { siteProblems })
    this.visitors([], gateways)
  }

  stopped(gateways: readonly FakeGateway[]): void {
    for (const gateway of gateways) {
      gateway.nginx = { state: 'down', cause: 'it is not running' }
      Object.assign(gateway.rules ?? {}, { conditions: [NGINX_STOPPED] })
    }
    this.visitors([], gateways)
  }

  /** One request in 30 is an upload that fails, which is too few for a high error rate. */
  diskFull(gateways: readonly FakeGateway[], uploads = [this.own(500)]): void {
    for (const { usage } of gateways) Object.assign(usage ?? {}, { isDiskFull: true })
    const pages = Array.from({ length: 15 }, () => this.attempts(200)).flat()
    this.visitors([...pages, ...uploads], gateways)
  }

  pass(seconds = SECONDS): Promise<void> {
    return this.fleet.pass(seconds, gateway => this.requests.get(gateway) ?? [])
  }
}

const CAUSES: Readonly<Record<Outage, (scene: Scene) => unknown>> = {
  none: () => {},
  'no visitors': scene => scene.visitors([]),
  'no checks': scene => scene.checks(),
  'no checks and no visitors': scene => scene.checks().then(() => scene.visitors([])),
  async 'silent backends'(scene) {
    await scene.checks({ healthy: true, detail: UDP_SILENCE })
    scene.visitors(scene.attempts(200).map(session => ({ ...session, bytesOut: '0' })))
  },
  'all backends down': scene => scene.checks(REFUSED).then(() => scene.unreachable()),
  'all backends down, no visitors': scene => scene.checks(REFUSED).then(() => scene.visitors([])),
  async 'a closed port, no checks'(scene) {
    await scene.checks()
    scene.visitors(scene.attempts(200).map(session => ({ ...session, bytesOut: '0' })))
  },
  'all backends down, no checks': scene => scene.checks().then(() => scene.unreachable()),
  async 'one backend down'(scene) {
    await scene.checks(REFUSED, { healthy: true, detail: 'responds' })
    scene.visitors(scene.attempts(200, [B]))
  },
  async 'one backend down, no checks'(scene) {
    await scene.checks()
    scene.unreachable()
    const retried = { header: '-, 0.003', response: '0.001, 0.003', upstreamStatus: '502, 200' }
    scene.visitors([{ ...scene.own(200), ...retried, pool: SITE, server: `${A}, ${B}` }])
  },
  async 'the backend of a path down'(scene) {
    await scene.checks(REFUSED, REFUSED, 'api')
    await scene.change({ paths: [{ path: '/api', pool: 'api' }] })
  },
  'backends down on one gateway': scene => scene.unreachable([scene.first]),
  'backends respond with 500': scene => scene.failing(500),
  'backends time out': scene => scene.failing(504),
  'directory missing': scene => scene.lacking('directory-missing', true, scene.fleet.gateways),
  'directory missing on one gateway': scene =>
    scene.lacking('directory-missing', true, [scene.first]),
  'certificate missing'(scene) {
    Object.assign(scene.fleet.certificate, { state: 'failed', source: 'acme' })
    scene.lacking('certificate-missing', false, scene.fleet.gateways)
  },
  'certificate missing on one gateway': scene =>
    scene.lacking('certificate-missing', false, [scene.first]),
  'nginx down on one gateway': scene => scene.stopped([scene.first]),
  'nginx hangs on one gateway'(scene) {
    scene.first.nginx = { state: 'stuck', cause: 'it runs, but accepts no requests' }
    scene.visitors([], [scene.first])
  },
  'nginx down': scene => scene.stopped(scene.fleet.gateways),
  'disk full on one gateway': scene => scene.diskFull([scene.first]),
  'disk full': scene => scene.diskFull(scene.fleet.gateways),
  'disk full, no uploads': scene => scene.diskFull(scene.fleet.gateways, []),
  async 'its clients refused after a change'(scene) {
    await scene.pass(20)
    await scene.change({ access: { allow: ['10.0.0.0/8'] } })
    // nginx has not been reloaded yet.
    await scene.pass(3)
    scene.visitors([scene.own(403)])
  },
  'everybody refused from the start': scene => scene.visitors([scene.own(403)]),
  'only strangers refused': scene =>
    scene.visitors([...scene.attempts(200), scene.own(403, '203.0.113.9')]),
  maintenance: scene => scene.fleet.write({ [`maintenance/${SITE}`]: {} }),
}

const FIRST_LINES: Readonly<Record<string, RegExp>> = {
  '': /^sites: served by all 2 gateways$/,
  PoolDown: /no healthy backend in pool/,
  SiteErrors: /^sites: errors on shop.example$/,
  SiteNotServed: /^sites: shop.example not served as configured$/,
  NginxDown: /^sites: nginx is down on node0/,
}

async function sceneOf(outage: Outage, kind: Kind): Promise<Scene> {
  const scene = await new Scene(kind).start()
  await CAUSES[outage](scene)
  await scene.pass()
  return scene
}

for (const [outage, { kinds, views }] of Object.entries(OUTAGES)) {
  t.test(`outage: ${outage}`, async t => {
    for (const kind of kinds) {
      const { fleet } = await sceneOf(outage as Outage, kind)
      t.strictSame(await fleet.views(), views, kind)
      t.match(fleet.sitesLine(), FIRST_LINES[views.status] ?? /^$/, kind)
    }
  })
}

t.test('the views say that nothing was observed', async t => {
  const { fleet } = await sceneOf('silent backends', 'udp')
  t.match(siteTable(await fleet.statuses()), /live +2 of 2, 2 unknown /)
  const { sites, pools, servers } = await fleet.traffic<TrafficDetail>({ site: SITE })
  t.match(sites[0]?.cause, /^nothing shows whether 192.0.2.8:9000, 192.0.2.9:9000/)
  t.strictSame(
    [...pools, ...servers].map(({ health }) => health),
    ['unknown', 'unknown', 'unknown'],
  )
})

t.test('top judges a site on the gateways that it is asked about', async t => {
  const { fleet } = await sceneOf('backends down on one gateway', 'http')
  const healthOn = async (gateway: string) =>
    (await fleet.traffic({ by: 'site', gateway })).rows[0]?.health
  t.strictSame([await healthOn('node0'), await healthOn('node1')], ['failing', 'ok'])
  const { gateways } = await fleet.traffic<TrafficDetail>({ site: SITE })
  t.strictSame(
    gateways.map(({ name, health }) => `${name} ${health}`),
    ['node0 failing', 'node1 ok'],
  )
})

t.test('a full disk keeps a gateway out without visitors, until it has room', async t => {
  const scene = await sceneOf('disk full on one gateway', 'http')
  scene.visitors([], [scene.first])
  await scene.pass(100)
  t.hasStrict(await scene.fleet.views(), { ready: '503 200' })
  Object.assign(scene.first.usage ?? {}, { isDiskFull: false })
  await scene.pass(1)
  t.hasStrict(await scene.fleet.views(), { list: 'live', ready: '200 200' })
})

t.test('refusals end with a served client, and bans and failed handshakes', async t => {
  const scene = await sceneOf('its clients refused after a change', 'tcp')
  const listAfter = async (seconds: number, ...requests: Fields[]) => {
    scene.visitors(requests)
    await scene.pass(seconds)
    return (await scene.fleet.views()).list
  }
  const longSession = { ...scene.attempts(200)[0], time: '3600.000' }
  t.equal(await listAfter(2, longSession), 'degraded', 'a session from before the change')
  t.equal(await listAfter(2, ...scene.attempts(200)), 'live')
  await scene.change({ timeout: '1m' })
  t.equal(await listAfter(20, { ...scene.own(403), rule: 'deny', id: '198.51.100.1' }), 'live')
  t.equal(await listAfter(20, scene.own(400)), 'degraded', 'a failed TLS handshake')
  t.equal(await listAfter(70), 'live', 'the clients have gone')
})

t.test('a site is down only if no gateway is left that serves it', async t => {
  const fault = (node: string) => ({ nodes: [node], isOfEdges: node === 'e', isDown: true })
  const healthOf = (nodes: readonly string[], ...lacking: { state: 'partial' | 'down' }[]) => {
    const { state, problems } = siteHealth({
      name: SITE,
      site: {},
      isClosed: false,
      pools: [],
      certificate: null,
      gateways: {
        serving: 2 - lacking.length,
        lacking: lacking.map(each => ({ ...each, node: 'a', detail: 'behind' })),
      },
      faults: nodes.map(node => ({ ...fault(node), problem: 'it fails' })),
    })
    return [state, ...problems].join('; ')
  }
  t.equal(healthOf([]), 'live')
  t.equal(healthOf(['e']), 'degraded; e: it fails')
  t.equal(healthOf(['a', 'e']), 'down; a, e: it fails')
  t.equal(healthOf(['e'], { state: 'down' }), 'down; a: behind; e: it fails')
  t.equal(healthOf(['e'], { state: 'partial' }), 'degraded; a: behind; e: it fails')
  t.equal(healthOf(['a'], { state: 'down' }), 'degraded; a: behind; a: it fails')
})
