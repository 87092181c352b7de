/** The limits that a site gets from the capacity of its host. isolation.process.ts shows their effect. */
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { CacheDirectories } from '../../../src/compiler/process/cache-directories.ts'
import { CapacityKeeper } from '../../../src/compiler/process/capacity-keeper.ts'
import type { Survey } from '../../../src/compiler/process/configuration.ts'
import type { Generation } from '../../../src/compiler/process/generations.ts'
import { capacityWarnings, type HostCapacity } from '../../../src/model/gateways/capacity.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { renderFixture } from '../compiler/render-fixture.ts'

t.setTimeout(180_000)

const DEBIAN: HostCapacity = { workers: 2, connections: 768, openFiles: 1_024, temporaryMb: 20_000 }
const PROXY = { to: ['10.0.0.8:80'] }
const REQUESTS = /(?<=limit_conn raft_)(?:site|all)_requests \d+/g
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
  const large = { connections: 4_096, openFiles: 8_192 }
  const redirect = { 'b.example': { redirect: 'https://a.example/' } }
  for (const [name, site, given, expected] of [
    ['the only site', PROXY, {}, 'all_requests 336'],
    ['beside a redirect', PROXY, { others: redirect }, 'all_requests 336'],
    ['one of two', PROXY, { others }, 'site_requests 252, all_requests 336'],
    ['cached', { ...PROXY, cache: true }, { others }, 'site_requests 224, all_requests 336'],
    ['larger limits', PROXY, { others, host: large }, 'site_requests 1344, all_requests 1792'],
    ['too few files', PROXY, { host: { connections: 4_096 } }, 'all_requests 448'],
    ['only files', { directory: '/var/www/a' }, {}, 'all_requests 448'],
    ['its own share', { ...PROXY, connectionShare: 10 }, {}, 'site_requests 33, all_requests 336'],
    ['no share', { ...PROXY, connectionShare: false }, { others }, ''],
    ['a redirect', { redirect: 'https://b.example/' }, { others }, ''],
  ] as const)
    t.equal(found(REQUESTS, site, given), expected, name)
  const huge = { connections: 1e6, openFiles: 2e6 }
  t.equal(found(REQUESTS, PROXY, { host: huge }), 'all_requests 65535', 'the most that nginx takes')
})

t.test('uploads at a time, after the largest body', async t => {
  const any = { ...PROXY, bodySize: '0' }
  for (const [name, site, expected] of [
    ['the default', PROXY, '100m, 10m 524, 100m 50'],
    ['small bodies cannot fill the disk', { ...PROXY, bodySize: '1m' }, '1m'],
    ['any size', any, '10000m, 10m 209, 100m 19, 1g 2, 10g 1, more 1'],
    ['not buffered', { ...any, bufferRequests: false }, '0'],
    ['gRPC', { to: ['grpc://10.0.0.8:80'] }, '0'],
    ['its own share', { ...PROXY, diskShare: 5 }, '100m, 10m 52, 100m 5'],
    ['no share', { ...any, diskShare: false }, '0'],
  ] as const)
    t.equal(found(UPLOADS, site), expected, name)
})

t.test('files for responses', async t => {
  const size = (given: Case) =>
    found(/(?<=max_temp_file_size )\w+/g, { ...PROXY, bufferResponses: true }, given)
  t.equal(size({}), '4m')
  t.equal(size({ host: { temporaryMb: 1_000 } }), '0')
  t.equal(size({ nginx: 'proxy_max_temp_file_size 1m;' }), '', "the operator's smaller size stays")
  t.equal(size({ nginx: 'proxy_buffer_size 8m; proxy_buffers 4 8m;' }), '0')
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
  const text = rendered(PROXY, { nginx })
  t.match(
    text,
    /limit_conn_zone \$who zone=(raft_inherited\w+):2m;.*set \$who "";.*limit_conn \1 7;/s,
  )
  t.notMatch(rendered(PROXY, { nginx: `${nginx} limit_conn_dry_run on;` }), 'raft_inherited')
})

t.test('limits that are too low have a remedy', async t => {
  const warnings = (host: Partial<HostCapacity>) => capacityWarnings({ ...DEBIAN, ...host }).join()
  t.match(
    warnings({}),
    /only 768 connections.*"worker_connections 4096;".*"worker_rlimit_nofile 8192;"/,
  )
  t.match(warnings({ connections: 4_096 }), /only 1,024 files.*Set "worker_rlimit_nofile 8192;"/)
  t.match(warnings({ connections: 1_024, temporaryMb: 300 }), /^only 300 MiB are free/)
  t.equal(warnings({ connections: 1_024 }), '')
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

t.test('caches that no generation has are deleted', async t => {
  const directory = t.testdir({ generations: {}, cache: {}, 'cache-proxy-a': {} })
  mkdirSync(join(directory, 'cache-proxy-b/1'), { recursive: true })
  writeFileSync(join(directory, 'cache-proxy-b/1/page'), '')
  const caches = new CacheDirectories(directory)
  const current = { sites: { caches: ['cache-proxy-a'] } } as unknown as Generation
  caches.prune([{ sites: {} } as Generation, current])
  t.ok(existsSync(join(directory, 'cache')), 'nginx may still run a generation of 1.2')
  await until('they are gone', () => {
    caches.prune([current])
    return readdirSync(directory).length === 2
  })
  t.strictSame(readdirSync(directory).sort(), ['cache-proxy-a', 'generations'])
})
