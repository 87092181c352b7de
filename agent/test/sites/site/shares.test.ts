// tier: rest

/** The limits that a site gets from the capacity of its host. isolation.process.ts shows their effect. */
import { mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { RAISED_LIMITS } from '../../../src/nginx/config/raised-limits.ts'
import { CacheDirectories } from '../../../src/sites/compiler/process/cache-directories.ts'
import { CapacityKeeper, spaceAfter } from '../../../src/sites/compiler/process/capacity-keeper.ts'
import type { Survey } from '../../../src/sites/compiler/process/configuration.ts'
import type { Generation } from '../../../src/sites/compiler/process/generations.ts'
import { capacityWarnings, type HostCapacity } from '../../../src/sites/model/gateways/capacity.ts'
import { renderFixture } from '../compiler/render-fixture.ts'

t.setTimeout(180_000)

const DEBIAN: HostCapacity = { workers: 2, connections: 768, openFiles: 1_024, temporaryMb: 20_000 }
const RAISED = { ...RAISED_LIMITS, isRaised: true }
const PROXY = { to: ['10.0.0.8:80'] }
const REQUESTS = /(?<=limit_conn raft_)site_\w+ \d+/g
const UPLOADS = /(?<=limit_conn raft_uploads_)\w+ \d+|(?<=client_max_body_size )\w+/g

interface Case {
  readonly others?: object
  readonly host?: Partial<HostCapacity>
  readonly nginx?: string
}

function rendered(site: object, { others, host, nginx }: Case = {}): string {
  const sites = { 'a.example': site, ...others }
  return renderFixture(JSON.stringify({ sites, nginx, host: { capacity: { ...DEBIAN, ...host } } }))
}

/** Each once, in the server of a.example. */
function found(pattern: RegExp, site: object, given?: Case): string {
  const [, server = ''] = rendered(site, given).split(/server_name [ab]\.example;/)
  return [...new Set(server.match(pattern))].join(', ')
}

t.test('requests at a time', async t => {
  const others = { 'b.example': PROXY }
  const host = RAISED
  const redirect = { 'b.example': { redirect: 'https://a.example/' } }
  const own = { connections: 4_096, openFiles: 8_192 }
  for (const [name, site, given, expected] of [
    ['one of two', PROXY, { others, host }, 'site_requests 2449'],
    ['the only site', PROXY, { host }, 'site_requests 7424'],
    ['beside a redirect', PROXY, { others: redirect, host }, 'site_requests 7424'],
    ['HTTP/3', { ...PROXY, http3: true }, { others, host }, 'site_requests 2449, site_http3 408'],
    ["Debian's limits", PROXY, { others }, 'site_requests 688, site_clients 344'],
    [
      'too few files',
      PROXY,
      { others, host: { ...host, openFiles: 1_024 } },
      'site_requests 960, site_clients 480',
    ],
    ["the operator's limits, as in 1.3.0", PROXY, { others, host: own }, 'site_requests 1763'],
    ['only files', { directory: '/var/www/a' }, { host: own }, 'site_requests 3712'],
    ['its own share', { ...PROXY, connectionShare: 10 }, {}, 'site_requests 34'],
    ['no share', { ...PROXY, connectionShare: false }, { others, host }, ''],
    ['a redirect', { redirect: 'https://b.example/' }, { others, host }, ''],
  ] as const)
    t.equal(found(REQUESTS, site, given), expected, name)
  const huge = { connections: 1e6, openFiles: 2e6 }
  t.equal(
    found(REQUESTS, PROXY, { host: huge }),
    'site_requests 65535',
    'the most that nginx takes',
  )
})

t.test('uploads at a time, after the largest body', async t => {
  const any = { ...PROXY, bodySize: '0' }
  const filling = { temporaryMb: 8_000, isDiskFilling: true }
  const small = { temporaryMb: 80 }
  const own = { ...PROXY, diskShare: 5 }
  for (const [name, site, host, expected] of [
    ['the default', PROXY, {}, '100m'],
    ['any size', any, {}, '20000m'],
    ['not buffered', { ...any, bufferRequests: false }, filling, '0'],
    ['gRPC', { to: ['grpc://10.0.0.8:80'] }, filling, '0'],
    [
      'a disk that fills',
      PROXY,
      filling,
      '100m, 1m 1258, 3m 419, 10m 125, 30m 41, 100m 12, unknown 12',
    ],
    ['a small disk', PROXY, small, '80m, 1m 12, 3m 4, 10m 1, 30m 1, 100m 1, unknown 1'],
    ['its own share', own, {}, '100m, 1m 174, 3m 58, 10m 17, 30m 5, 100m 1, unknown 1'],
    ['no share', { ...any, diskShare: false }, filling, '0'],
  ] as const)
    t.equal(found(UPLOADS, site, { host }), expected, name)
  t.match(found(UPLOADS, { ...any, diskShare: 5 }), /^1000m,/, 'a share also bounds one body')
  t.notMatch(rendered(PROXY), /rn_body_class|raft_uploads|_cache_path/, 'nothing unused is defined')
})

t.test('the class of a body', async t => {
  const entries = [...rendered({ ...PROXY, diskShare: 5 }).matchAll(/"~(\\D0\*\S+)" (\S+);/g)]
  const classOf = (bytes: number | string) =>
    entries.find(([, regex = '']) => new RegExp(regex).test(`PUT${bytes}`))?.[2]
  const sizes = [
    0,
    99_999,
    '000000012',
    1e5,
    1e6,
    3e6,
    '010000000',
    3e7,
    104_857_600,
    1.1e8,
    3e8,
    1e9,
    3e9,
    1e10,
    3e10,
    1e13,
  ]
  t.equal(
    sizes.map(classOf).join(' '),
    '"" "" "" 1m 3m 10m 30m 100m 100m 300m 1g 3g 10g 30g more more',
  )
})

t.test('the disk is filling from when temporary files take half of it', async t => {
  const roomy = { temporaryMb: 20_000 }
  const filling = { temporaryMb: 9_000, isDiskFilling: true }
  t.strictSame(spaceAfter(roomy, 11_000, 9_000), roomy)
  t.strictSame(spaceAfter(roomy, 9_000, 11_000), filling)
  t.strictSame(spaceAfter(filling, 8_000, 12_000), filling)
  t.strictSame(spaceAfter(filling, 5_000, 15_000), { ...filling, temporaryMb: 5_000 })
  t.strictSame(spaceAfter(filling, 15_000, 5_000), { ...filling, temporaryMb: 15_000 })
  t.strictSame(spaceAfter(filling, 17_000, 3_000), roomy)
  t.strictSame(spaceAfter(roomy, 9_000, 0), { temporaryMb: 9_000 }, 'other files')
  t.strictSame(spaceAfter({ temporaryMb: 200 }, 50, 150), { temporaryMb: 200 }, 'a small disk')
})

t.test('files for responses', async t => {
  const size = (given: Case) =>
    found(/(?<=max_temp_file_size )\w+/g, { ...PROXY, bufferResponses: true }, given)
  t.equal(size({ host: { temporaryMb: 1_000 } }), '', "nginx's own limit")
  t.equal(size({ host: { temporaryMb: 300 } }), '0')
  t.equal(size({ host: { isDiskFilling: true } }), '0')
  const shared = { ...PROXY, bufferResponses: true, diskShare: 70, connectionShare: 10 }
  const ofShare = (site: object, given?: Case) => found(/(?<=max_temp_file_size )\w+/g, site, given)
  t.equal(ofShare(shared), '29m', 'a seventh of 14,000 MiB, for 34 requests in each of two workers')
  t.equal(ofShare(shared, { nginx: 'proxy_max_temp_file_size 10m;' }), '', 'a lower limit stays')
  t.equal(ofShare({ ...shared, diskShare: 1 }), '0')
})

t.test('each site has its own cache', async t => {
  const cached = { ...PROXY, cache: true }
  const others = { '*.b.example': cached, 'c.example': { ...cached, cacheSize: '5g' } }
  const caches = [
    ...rendered(cached, { others }).matchAll(/_cache_path \S+\/(\S+).*max_size=(\w+)/g),
  ]
  t.strictSame(
    caches.map(([, directory, size]) => `${directory} ${size}`),
    [
      'cache-proxy-_.b.example 512000k',
      'cache-proxy-a.example 512000k',
      'cache-proxy-c.example 5242880k',
    ],
  )
})

t.test("the operator's limits are repeated without a need for their definitions", async t => {
  const nginx = 'map $host $who { } limit_conn_zone $who zone=own:2m; limit_conn own 7;'
  const text = rendered(PROXY, { nginx, host: RAISED })
  const [, zone] = /limit_conn_zone \$who zone=(raft_inherited\w+):2m;/.exec(text) ?? []
  t.match(text, new RegExp(`set \\$who "";.*limit_conn ${zone} 7;`, 's'))
  const dryRun = { nginx: `${nginx} limit_conn_dry_run on;`, host: RAISED }
  t.notMatch(rendered(PROXY, dryRun), 'raft_inherited')
})

t.test('limits that are too low have a remedy', async t => {
  const warnings = (host: Partial<HostCapacity>) => capacityWarnings({ ...DEBIAN, ...host }).join()
  t.match(warnings({}), /only 768 connections.*: sudo raft-nginx host refresh --raise-limits$/)
  t.match(warnings({ ...RAISED, openFiles: 4_096 }), /only 4,096 files.*LimitNOFILE=32768/)
  t.match(warnings({ ...RAISED, temporaryMb: 300 }), /^only 300 MiB are free/)
  t.match(warnings({ ...RAISED, isDiskFilling: true }), /have left only.*--buffer-requests/)
  t.equal(warnings(RAISED), '')
})

t.test('a small change of the free space changes no limit', async t => {
  const main = `worker_processes 3; events { worker_connections 900; } http { client_body_temp_path ${t.testdir()}; }`
  const survey = { digest: '1', nginx: new HostNginx(`# configuration file /nginx.conf:\n${main}`) }
  const paths = { binary: 'nginx', mainFile: '/nginx.conf', prefix: null, pidFile: null }
  const look = (stored?: HostCapacity) =>
    new CapacityKeeper(paths).look(survey as Survey, null, stored)
  const first = await look()
  t.hasStrict(first, { workers: 3, connections: 900, openFiles: 1_024 })
  const stored = { ...first, openFiles: 5_000, temporaryMb: Math.round(1.1 * first.temporaryMb) }
  t.strictSame(await look(stored), stored, 'nor does an nginx that is stopped')
  const { temporaryMb } = await look({ ...first, temporaryMb: 3 * first.temporaryMb })
  t.ok(temporaryMb < 1.2 * first.temporaryMb, 'a large change does')
})

t.test('the folder of the caches lets the workers pass, whatever the umask', async t => {
  const directory = join(t.testdir(), 'site-caches')
  const umask = process.umask(0o077)
  new CacheDirectories(directory).create()
  process.umask(umask)
  t.equal(statSync(directory).mode & 0o777, 0o711)
})

t.test('caches that no generation has are deleted', async t => {
  const directory = t.testdir({ generations: {}, cache: {}, 'cache-proxy-a': {} })
  mkdirSync(join(directory, 'cache-proxy-b/1'), { recursive: true })
  writeFileSync(join(directory, 'cache-proxy-b/1/page'), '')
  const caches = new CacheDirectories(directory)
  const current = { sites: { caches: ['cache-proxy-a'] } } as unknown as Generation
  await until('they are gone', () => {
    caches.prune([current])
    return readdirSync(directory).length === 2
  })
  t.strictSame(readdirSync(directory).sort(), ['cache-proxy-a', 'generations'])
})

t.test('the zone of the upstream blocks grows with their backends', async t => {
  const sizesWith = (pools: number, isTcp = false) => {
    const to = Array.from({ length: 256 }, (_, at) => `10.0.0.8:${1_000 + at}`)
    const sites = Array.from({ length: pools }, (_, at) => [
      `s${at}.example`,
      { to, ...(isTcp && { tcp: 5_000 + at }) },
    ])
    const text = renderFixture(JSON.stringify({ sites: Object.fromEntries(sites) }))
    return [...new Set(text.match(/(?<=zone raft_(?:stream_)?backends )\w+/g))]
  }
  t.strictSame(sizesWith(32), ['32m'])
  t.strictSame(sizesWith(33), ['64m'])
  t.strictSame(sizesWith(32, true), ['32m'], 'TCP sites')
  t.strictSame(sizesWith(33, true), ['64m'], 'TCP sites')
})

t.test('with few connections, sites with backends leave some to sites of files', async t => {
  const ofAll = /(?<=limit_conn raft_all_proxied )\d+/g
  t.strictSame(rendered(PROXY).match(ofAll), ['352', '352'], 'the first attempt and the retry')
  t.equal(rendered({ directory: '/var/www/a' }).match(ofAll), null)
  t.equal(rendered(PROXY, { host: RAISED }).match(ofAll), null)
})
