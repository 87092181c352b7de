// tier: long

/** One site's trouble stays its own. In each case a healthy site and the store are asked all the time. */
import { existsSync, readdirSync, statSync } from 'node:fs'
import { connect } from 'node:http2'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import type { SiteStatus } from '../../../src/sites/model/sites/api-types.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { longTest, sized } from '../../tier.ts'
import { succeed } from '../certificates/sites.ts'
import { countWith, HEALTHY, Host, type Visitor } from './isolation/host.ts'

t.setTimeout(900_000)

/** The fewest connections with which sites have shares. */
const limits = { workers: sized(1, 2), connections: 4_096 }
/** A third of the requests, in all workers. */
const SHARE = limits.workers * 612
const BATCH = 64
/** Enough that each worker refuses some. */
const VISITORS = sized(SHARE + BATCH, limits.workers * limits.connections)
const PATIENCE_MS = 1_000
const host = await Host.start(t, limits)
const { gateway } = host
const LARGE_CACHE = join(gateway.node.directory, 'compiled/site-caches/cache-proxy-large.example')

/** In batches, so that the refused visitors are gone before the next ones come. @param admitted how many nginx has taken */
async function crowd(
  visit: (at: number) => Promise<Visitor>,
  admitted: (visitors: readonly Visitor[]) => number,
  batch = BATCH,
): Promise<Visitor[]> {
  const visitors: Visitor[] = []
  while (visitors.length < VISITORS) {
    for (let at = 0; at < batch; at++) visitors.push(await visit(visitors.length))
    const decided = () => admitted(visitors) + countWith(visitors, 503)
    await until('nginx has taken or refused each', () => decided() >= visitors.length)
  }
  return visitors
}

async function hang(
  t: Test,
  name: string,
  site: Site,
  { most = SHARE, batch = BATCH } = {},
): Promise<Visitor[]> {
  await host.add(t, name, site)
  let visitors: Visitor[] = []
  await host.beside(t, async () => {
    visitors = await crowd(
      at => host.visit(name, `GET /${at}`),
      () => host.waiting.size,
      batch,
    )
  })
  t.equal(host.waiting.size, most, 'the site has its whole share, and no more')
  return visitors
}

const withConnections = (count: number) =>
  host.configure(text => text.replace(/worker_connections \d+/, `worker_connections ${count}`))

async function stateOf(name: string): Promise<string> {
  const response = await fetch(`${agentUrl(gateway.node)}/v1/sites/${name}`)
  return ((await response.json()) as SiteStatus).state
}

t.test('a hung backend of a cached site, whose visitors have left', async t => {
  const errorPages = { 503: '/busy' }
  const site = { pool: 'hung', cache: true, errorPages }
  const visitors = await hang(t, 'shop.example', site)
  await host.beside(t, async () => {
    for (const { socket } of visitors) socket.destroy()
    await until('the site is down', async () => (await stateOf('shop.example')) === 'down', 120_000)
  })
  t.equal(await stateOf(HEALTHY), 'live')
  // The refused requests make the site down at once. The hang is confirmed later.
  let status = ''
  await until('status names the hang', async () => {
    status = await succeed([gateway.node], 'status')
    return status.includes(' hangs on ')
  })
  t.match(status, /site shop.example hangs on node0: .*further requests get 503/)
  t.match(status, 'only 4,096 connections')
  t.notMatch(status, HEALTHY)
  host.release()
  const again = () => host.visit('shop.example', 'GET /')
  await until('the site gets requests again', async () => (await again()) && host.waiting.size > 0)
})

longTest("the same with the operator's cache lock and background updates", async t => {
  const lines = `proxy_cache_lock on; proxy_cache_lock_timeout 100ms; proxy_cache_background_update on;
    proxy_cache_use_stale updating; proxy_ignore_client_abort on; limit_conn_status 444; limit_conn_dry_run on;`
  await host.configure(text => text.replace('server_tokens off;', `$& ${lines}`))
  t.teardown(() => host.configure(text => text.replace(lines, '')))
  await host.add(t, 'lock.example', { pool: 'hung', cache: true })
  await host.beside(t, async () => {
    await crowd(
      () => host.visit('lock.example', 'GET /same'),
      () => host.waiting.size,
    )
  })
  t.equal(host.waiting.size, SHARE)
})

for (const protocol of ['http', 'fastcgi', 'uwsgi', 'grpc'] as const) {
  longTest(`a hung backend that speaks ${protocol}`, async t => {
    const directory = dirname(gateway.save('www/php/index.php', ''))
    const scripts = protocol === 'fastcgi' ? { directory } : {}
    await hang(t, `${protocol}.example`, { pool: 'hung', protocol, ...scripts })
  })
}

for (const cache of [true, false]) {
  longTest(`a few visitors give up on a site ${cache ? 'with' : 'without'} a cache`, async t => {
    await host.add(t, 'quiet.example', { pool: 'hung', cache })
    const visits = Array.from({ length: 6 }, (_, at) => host.visit('quiet.example', `GET /${at}`))
    const visitors = await Promise.all(visits)
    await until('they wait', () => host.waiting.size === visitors.length)
    await sleep(PATIENCE_MS)
    t.equal(await stateOf('quiet.example'), 'live', 'these may be long polls')
    for (const { socket } of visitors) socket.destroy()
    await until(
      'the site is down',
      async () => (await stateOf('quiet.example')) === 'down',
      120_000,
    )
  })
}

longTest('a hung access service', async t => {
  const access = { service: { url: host.hungUrl } }
  await hang(t, 'guarded.example', { redirect: 'https://there.example/', access })
})

t.test('two sites that hang at once', async t => {
  const names = ['one.example', 'two.example']
  for (const name of names) await host.add(t, name, { pool: 'hung' })
  await host.beside(t, async () => {
    for (const name of names) {
      const before = host.waiting.size
      await crowd(
        at => host.visit(name, `GET /${at}`),
        () => host.waiting.size - before,
      )
    }
  })
  t.equal(host.waiting.size, 2 * SHARE)
})

longTest('a smaller share', async t => {
  await hang(
    t,
    'small.example',
    { pool: 'hung', connectionShare: 25 },
    { most: limits.workers * 464 },
  )
})

t.test("with Debian's limits, a site takes as many streams of HTTP/2 as nginx can", async t => {
  const streams = 640
  await withConnections(768)
  t.teardown(() => withConnections(limits.connections))
  await host.add(t, 'streams.example', { pool: 'hung', tls: undefined })
  await gateway.awaitCertificates(['streams.example'])
  const url = `https://${gateway.node.host}:${gateway.ports.https}`
  await host.beside(t, async () => {
    for (let sent = 0; sent < streams; sent += BATCH) {
      const session = connect(url, { servername: 'streams.example', rejectUnauthorized: false })
      t.teardown(() => session.destroy())
      for (let at = 0; at < BATCH; at++)
        session.request({ ':authority': 'streams.example' }).on('error', () => {})
      await until('the backend has them', () => host.waiting.size === sent + BATCH)
    }
  })
  t.match(await succeed([gateway.node], 'status'), /only 768 connections.*--raise-limits/)
})

longTest("with Debian's limits, a hung site leaves a reserve to the store", async t => {
  await withConnections(768)
  t.teardown(() => withConnections(limits.connections))
  // Visitors that nginx has yet to refuse take from the reserve, which is 32 connections.
  await hang(t, 'reserve.example', { pool: 'hung' }, { most: limits.workers * 344, batch: 8 })
})

longTest('clients that stop reading', async t => {
  const directory = dirname(gateway.save('www/large', 'x'.repeat(2 ** 25)))
  await host.add(t, 'slow.example', { pool: 'app', paths: [{ path: '/files', directory }] })
  await host.beside(t, async () => {
    const visitors = await crowd(
      at => host.visit('slow.example', at % 8 ? 'GET /files/large' : `GET /?bytes=${2 ** 25}`),
      each => countWith(each, 200),
    )
    t.equal(countWith(visitors, 200), SHARE)
  })
})

longTest('clients that stop sending', async t => {
  await host.add(t, 'forms.example', { pool: 'app' })
  await host.beside(t, async () => {
    const visitors = await crowd(
      () => host.visit('forms.example', 'POST /', 'Content-Length: 9\r\nExpect: 100-continue\r\n'),
      each => countWith(each, 100),
    )
    t.equal(countWith(visitors, 100), SHARE)
  })
})

t.test('a site that fills its cache evicts only its own responses', async t => {
  await host.add(t, 'large.example', { pool: 'app', cache: '1h', cacheSize: '2m' })
  const cacheOf = async (name: string, query: string) =>
    (await gateway.visit(`http://${name}/?${query}`)).headers['x-cache']
  t.equal(await cacheOf(HEALTHY, 'kept'), 'MISS')
  await host.beside(t, async () => {
    for (let at = 0; at < sized(12, 2_500); at++)
      await cacheOf('large.example', `bytes=500000&${at}`)
    await until('nginx has evicted responses', () => bytesIn(LARGE_CACHE) <= 2 ** 21, 180_000)
  })
  t.equal(await cacheOf(HEALTHY, 'kept'), 'HIT')
  const twice = async (bytes: number) => [
    await cacheOf('large.example', `bytes=${bytes}`),
    await cacheOf('large.example', `bytes=${bytes}`),
  ]
  t.strictSame(await twice(1_000), ['MISS', 'HIT'])
  t.strictSame(await twice(3_000_000), ['MISS', 'MISS'], 'larger than the cache')
})

longTest('the cache of a removed site is deleted', async () => {
  await until('it is gone', () => !existsSync(LARGE_CACHE), 120_000)
})

longTest("the operator's own limit_conn still applies to sites", async t => {
  const lines = `map $http_x_user $user { default $http_x_user; }
    limit_conn_zone $user zone=users:1m; limit_conn users 1; limit_conn_status 429;`
  await host.configure(text => text.replace('server_tokens off;', `$& ${lines}`))
  await host.add(t, 'limited.example', { pool: 'hung' })
  await host.visit('limited.example', 'GET /', 'X-User: ann\r\n')
  await until('the first one waits', () => host.waiting.size === 1)
  t.equal(await gateway.status('http://limited.example/', { headers: { 'X-User': 'ann' } }), 429)
  await host.configure(text => text.replace(lines, ''))
  await succeed([gateway.node], 'rules', 'check')
})

longTest('a limit behind X-Accel-Redirect applies to a site without a share', async t => {
  const paths = [{ path: '/internal', internal: true, pool: 'hung', connectionsPerClient: 1 }]
  await host.add(t, 'accel.example', { pool: 'app', connectionShare: false, paths })
  await host.visit('accel.example', 'GET /download')
  await until('the first one waits', () => host.waiting.size === 1)
  t.equal(await gateway.status('http://accel.example/download'), 429)
})

function bytesIn(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' })
  const files = names.map(name => statSync(join(directory, name), { throwIfNoEntry: false }))
  return files.reduce((sum, file) => sum + (file?.isFile() ? file.size : 0), 0)
}
