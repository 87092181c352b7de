/** `explain` agrees with a real nginx, on generated requests to sites and to servers of the operator's. */
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname, join } from 'node:path'
import { createSecureContext } from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import t from 'tap'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { Prng } from '../../../src/lib/pure/prng.ts'
import type { ExplainRequest, Explanation } from '../../../src/sites/model/explain.ts'
import type { RuleList } from '../../../src/sites/model/rules/api-types.ts'
import { hashPassword } from '../../../src/sites/model/sites/passwords.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { seedOf } from '../../seed.ts'
import { longTest } from '../../tier.ts'
import { startCluster } from '../../whole-cluster/harness.ts'
import { cli, sitePortsOf, succeed, writeSite } from '../certificates/sites.ts'
import { type Answer, send } from './visitor.ts'

t.setTimeout(600_000)

const { REQUESTS = '400' } = process.env

function settingsOf(node: NodePlace): Record<string, unknown> {
  const listen = `listen 127.0.0.1:${sitePortsOf(node).http}`
  const snippet = (name: string) => `include snippets/raft-nginx/${name}.conf;`
  const pool = (name: string) => `{ set $raft_pool ${name}; ${snippet('pool')} }`
  writeSite(
    node,
    `server { ${listen} default_server; location / { return 204; } }
     server { ${listen}; server_name own.test .all.test taken.test; ${snippet('rules')}
       location / ${pool('shop')} location = /api/x { return 204; }
       location ^~ /api { set $raft_pool api; ${snippet('pool')} location ~ \\.pdf$ ${pool('next')} }
       location /files { return 204; location /files/x/ ${pool('api')} }
       location /docs/ ${pool('api')} location ~* \\.PDF$ ${pool('empty')} }
     server { ${listen}; server_name mail.* "~^(?<n>\\d+)\\.test$";
       ${snippet('rules-base')} ${snippet('rules-redirect')} ${snippet('rules-deny')} location / ${pool('$host')} }`,
  )
  return {}
}

const { nodes } = await startCluster(t, { nodes: 1, compiler: 'auto' }, settingsOf)
const node = nodes[0] as NodePlace
const { http, https } = sitePortsOf(node)
const www = join(dirname(node.directory), 'www')
mkdirSync(www, { recursive: true })
writeFileSync(join(www, 'index.html'), 'hello')

async function call<Reply>(path: string, body?: object): Promise<Reply> {
  const headers = { 'content-type': 'application/json' }
  const post = body && { method: 'POST', headers, body: JSON.stringify(body) }
  const response = await fetch(agentUrl(node) + path, post)
  if (!response.ok) throw new Error(await response.text())
  return (await response.json()) as Reply
}

let arrivals = 0
async function poolOf(name: string): Promise<object> {
  const server = createServer((_, response) => {
    arrivals++
    response.writeHead(200, { 'x-pool': name }).end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return { servers: [{ address: `127.0.0.1:${(server.address() as AddressInfo).port}` }] }
}

const users = { ann: hashPassword('secret') }
const RULES: Record<string, Record<string, object>> = {
  pool: {
    shop: await poolOf('shop'),
    api: await poolOf('api'),
    next: await poolOf('next'),
    '7.test': await poolOf('7.test'),
    empty: { servers: [{ address: '127.0.0.1:9', state: 'drain' }] },
  },
  canary: {
    shop: { to: 'next', percent: 40, by: 'ip', header: 'X-Canary=yes' },
    api: { to: 'next', percent: 50, sticky: true, cookie: 'beta' },
  },
  site: {
    'shop.test': {
      aliases: ['www.shop.test', '*.shop.test', 'taken.test'],
      pool: 'shop',
      keepHttp: true,
      bodySize: '1k',
      limits: [{ rate: '10000/s', path: '/login' }],
      paths: [
        { path: '/api', pool: 'api', strip: true },
        { path: '/api/x', exact: true, redirect: '/x?from=api', status: 307 },
        { path: '/admin', access: { allow: ['127.0.1.0/24'], deny: ['127.0.1.9'], users } },
        { path: '/docs', redirect: 'https://docs.test/v2/', keepPath: true },
        { path: '/files', directory: www, access: { deny: ['127.0.2.0/24'] } },
        { path: '/dead', pool: 'empty', access: { users } },
        { path: '/either', access: { allow: ['127.0.1.0/24'], users, satisfy: 'any' } },
        { path: '/ü b', pool: 'api', cache: true, credentialHeaders: ['X-Customer'] },
      ],
    },
    'closed.shop.test': { pool: 'api', maintenance: { on: true, except: ['/api'] } },
    'plain.test': { tls: 'off', access: { users }, paths: [{ path: '/api', pool: 'api' }] },
    'bare.test': { tls: 'imported', pool: 'shop' },
    'off.test': { pool: 'shop', off: true },
  },
  deny: { '127.0.3.0/24': {}, '127.0.2.7': { dryRun: true } },
  allow: { '127.0.3.7': {} },
  maintenance: { 'www.shop.test': { except: ['/api*'] }, 'own.test': { dryRun: true } },
  redirect: {
    '/old': { to: '/new' },
    '/docs/old/*': { to: 'https://docs.test/$1', status: 302, dropQuery: true },
    'own.test~^/item-(\\d+)$': { to: '/items?n=$1' },
    '/login?a=1': { to: '/one', ignoreCase: true },
    'http://closed.shop.test/api/*': { to: '/moved/$1' },
  },
  header: {
    '/api/*': { headers: { 'X-Rule-Api': '1' } },
    '~*\\.pdf$': { headers: { 'X-Rule-Pdf': '1' } },
  },
  limit: {
    posts: { rate: '10000/s', burst: 99, match: ['method:POST', 'path:/api*'], headers: true },
    keyed: { rate: '10000/s', burst: 99, match: ['query:k=a b'], by: 'header:X-K', headers: true },
    scarce: { rate: '1/h', match: ['path:/scarce'] },
  },
  proxy: { trusted: { from: ['127.0.9.0/24'] } },
}
const HEADERS_OF = { '/api/*': 'x-rule-api', '~*\\.pdf$': 'x-rule-pdf' }

const changes = Object.entries(RULES).flatMap(([kind, rules]) =>
  Object.entries(rules).map(([id, rule]) => ({ kind, id, rule })),
)
await call('/v1/rules?force=true', { changes })
const explain = (request: ExplainRequest) => call<Explanation>('/v1/explain', request)
for (const url of ['shop.test', 'closed.shop.test'])
  await until(
    `${url} has its certificate`,
    async () => (await explain({ url })).certificate === url,
  )
await succeed(nodes, 'rules', 'compile')
const root = createSecureContext({ ca: await succeed(nodes, 'cert', 'root') })

const basic = (text: string) => `Authorization: Basic ${btoa(text)}`
const CHOICES = {
  hosts: `shop.test shop.test shop.test SHOP.test. a.shop.test a.b.shop.test www.shop.test closed.shop.test plain.test bare.test
    off.test own.test all.test a.all.test taken.test mail.test 7.test 8.test other.test`,
  starts: `/ /api /api /%61pi /apix /admin /admin /docs /DOCS /docs/old /files /dead /either /old /login /item-7 /%C3%BC%20b
    /.well-known/acme-challenge/t`,
  rests: '/ /x /x /a.pdf /A.PDF // /. /.. /../admin /%2e%2e /%2Fx /.git /%25 /%ff /%zz ;p=1 /\\',
  queries: '? ?a=1 ?A=%31 ?k=a+b ?k=a%20b&z ?x=/../y',
  addresses: '127.0.0.1 127.0.1.1 127.0.1.1 127.0.1.9 127.0.2.7 127.0.3.1 127.0.3.7 127.0.9.1',
}
const HEADERS = [
  ...[basic('ann:secret'), basic('ann:secret'), basic('ann:wrong'), basic('bob:secret')],
  ...['X-Canary: yes', 'Cookie: a=1; beta=1', 'Cookie: raft_canary_api=9000', 'X-K: 1'],
  ...['X-Forwarded-For: 127.0.1.1, 127.0.3.1', 'X-Forwarded-For: 127.0.1.1, 127.0.9.2'],
  ...['X-Forwarded-Proto: https', 'Host: a.shop.test'],
]

function generated(random: Prng): ExplainRequest {
  const one = (all: readonly string[]) => all[random.between(0, all.length)] ?? ''
  const word = (name: keyof typeof CHOICES) => one(CHOICES[name].split(/\s+/))
  const some = (max: number, make: () => string) =>
    Array.from({ length: random.between(0, max + 1) }, make)
  const [scheme, port] = one(['http', 'https']) === 'http' ? ['http', http] : ['https', https]
  const target = [
    word('starts'),
    ...some(2, () => word('rests')),
    ...some(1, () => word('queries')),
  ]
  const headers = new Map(some(4, () => one(HEADERS)).map(line => [line.split(':')[0], line]))
  return {
    url: `${scheme}://${word('hosts')}:${port}${target.join('')}`,
    from: word('addresses'),
    method: one(['GET', 'GET', 'POST']),
    headers: [...headers.values()],
  }
}

/** What the response must show, beside what it shows. */
function compared(
  explained: Explanation,
  { status, headers, certificate }: Answer,
): [object, object] {
  const { outcome, steps, servers } = explained
  if (outcome.status === null && outcome.kind === 'refused') return [{ status: null }, { status }]
  const met = (kind: string) => steps.flatMap(({ rule }) => (rule?.kind === kind ? rule.id : []))
  const { location = null, 'x-pool': pool, 'ratelimit-policy': policy } = headers
  // nginx makes the path of its own redirects a URL.
  const target = outcome.location?.startsWith('/')
    ? location?.replace(/^https?:\/\/[^/]+/, '')
    : location
  const statuses = { pool: [200], directory: [200, 403, 404, 405], 'own-server': [204] }
  const possible = outcome.status ? [outcome.status] : statuses[outcome.kind as 'pool']
  const pools: unknown[] = outcome.kind === 'pool' ? servers.map(each => each.pool) : [undefined]
  const announced = met('limit').filter(id => !id.startsWith('site:'))
  return [
    {
      status: true,
      pool: true,
      location: outcome.location,
      certificate: explained.certificate,
      rules: met('header').sort(),
      isLimited: announced.length > 0,
    },
    {
      status: possible.includes(status ?? 0) || status,
      pool: pools.includes(pool) || pool,
      location: target,
      certificate,
      rules: Object.entries(HEADERS_OF).flatMap(([id, name]) => (headers[name] ? id : [])),
      isLimited: policy !== undefined,
    },
  ]
}

t.test('it counts nothing, and reaches no server', async t => {
  const scarce = { url: `http://shop.test:${http}/scarce`, from: '127.0.5.5' }
  for (let round = 0; round < 3; round++) t.equal((await explain(scarce)).outcome.kind, 'pool')
  await explain({ url: 'shop.test/old', from: '127.0.3.1' })
  t.equal(arrivals, 0)
  t.same([(await send(scarce, root)).status, (await send(scarce, root)).status], [200, 429])
  if (withoutMemory()) return
  await until('the limit is used up', async () => (await explain(scarce)).outcome.status === 429)
  t.equal((await explain({ ...scarce, from: '127.0.5.6' })).outcome.kind, 'pool')
  const hits = async (kind: string) =>
    (await call<RuleList>(`/v1/rules?kind=${kind}`)).rules.reduce((sum, each) => sum + each.hits, 0)
  await until('the refusal is counted', async () => (await hits('limit')) > 0)
  t.same([await hits('limit'), await hits('deny')], [1, 0])
})

longTest('it agrees with nginx', async t => {
  const random = new Prng(seedOf(t))
  const tooLarge = { url: `http://shop.test:${http}/`, headers: ['Content-Length: 2000'] }
  const nested = ['/api/a.pdf', '/files/x', '/files/x/a', '/files/y'].map(path => ({
    url: `http://own.test:${http}${path}`,
    from: '127.0.0.1',
  }))
  const files = ['a.css', 'a.PHP~'].map(name => ({ url: `http://shop.test:${http}/files/${name}` }))
  const requests = [
    tooLarge,
    ...nested,
    ...files,
    ...Array.from({ length: Number(REQUESTS) }, () => generated(random)),
  ]
  const differences = [] as object[]
  const seen = new Set<string>()
  const work = async (): Promise<void> => {
    for (let request = requests.pop(); request !== undefined; request = requests.pop()) {
      const [explained, answer] = await Promise.all([explain(request), send(request, root)])
      const [said, done] = compared(explained, answer)
      seen.add(explained.outcome.reason ?? explained.outcome.kind)
      if (!isDeepStrictEqual(said, done))
        differences.push({ request, said, done, outcome: explained.outcome })
    }
  }
  await Promise.all(Array.from({ length: 8 }, work))
  t.same(
    differences.slice(0, 8).map(each => JSON.stringify(each)),
    [],
    `${differences.length} differ`,
  )
  const all =
    'access-list authentication bad-request ban directory maintenance no-certificate no-path no-server no-site own-server pool redirect'
  t.equal([...seen].sort().join(' '), all)
})

t.test('the command says why', async t => {
  const said = (...args: string[]) => succeed(nodes, 'explain', ...args)
  const admin = await said('shop.test/admin', '--from', '127.0.1.1', '--header', 'X-Canary: yes')
  t.match(admin, /site +shop\.test.*certificate|certificate.*site +shop\.test/s)
  t.match(admin, 'refused with 401: the site asks for a user and a password')
  t.match(await said('shop.test/files/config.php'), 'not served without --serve-scripts')
  const cached = (header: string) => said('shop.test/%C3%BC%20b', '--header', header)
  t.match(await cached('X-Customer: 1'), /only with .* s-maxage: .* the header X-Customer/)
  t.match(await cached('Authorization: x'), /cache +bypassed/)
  t.match(await said('bare.test'), 'no valid certificate covers bare.test')
  t.match(await said('off.test'), 'the site off.test is switched off')
  t.match(await said(`http://taken.test:${http}`), 'your own server')
  t.match(JSON.parse(await said('shop.test', '--from', '127.0.3.1', '--json')), {
    outcome: { reason: 'ban', status: 403 },
  })
  for (const args of [
    ['/login'],
    ['ftp://a.test'],
    ['a.test', '--from', 'me'],
    ['a.test', '--header', 'x'],
  ]) {
    const { code, stderr } = await cli(nodes, 'explain', ...args)
    t.match([code > 0, stderr], [true, 'must be'], args.join(' '))
  }
})
