// tier: rest

/** Health checks of a site's pool look like the requests of its visitors. */
import http from 'node:http'
import https from 'node:https'
import type { AddressInfo, Server } from 'node:net'
import t from 'tap'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { GuardContext } from '../../../src/sites/changes/guards/guard.ts'
import type { RuleView } from '../../../src/sites/model/rules/kind.ts'
import { backendGuard } from '../../../src/sites/pools/guards.ts'
import { PoolMonitor } from '../../../src/sites/pools/pool-monitor.ts'
import { probe, probeBackends } from '../../../src/sites/pools/probe.ts'
import { checkSchema, poolSchema, type SiteCheck } from '../../../src/sites/pools/schema.ts'
import { SiteRequests } from '../../../src/sites/pools/site-requests.ts'

type Rules = Readonly<Record<string, Readonly<Record<string, object>>>>
type Application = (
  request: http.IncomingMessage,
) => readonly [status: number, location?: string, cookie?: string]

const SHOP = { site: { 'shop.example': { pool: 'shop' } } }
const TO_HTTPS = [301, 'https://shop.example/up'] as const

function viewOf(rules: Rules): RuleView {
  return { all: ({ name }) => new Map(Object.entries(rules[name] ?? {})) } as RuleView
}

function checkOf(rules: Rules, fields: object = {}, pool = 'shop'): SiteCheck {
  const check = checkSchema.parse({ path: '/up', timeoutMs: 20_000, ...fields })
  return new SiteRequests(viewOf(rules)).checkOf(pool, { check }) as SiteCheck
}

let application: Application = () => [200]
let requests: http.IncomingHttpHeaders[] = []

function respond(request: http.IncomingMessage, response: http.ServerResponse): void {
  const [status, location, cookie] = application(request)
  requests.push(request.headers)
  if (cookie) response.setHeader('Set-Cookie', cookie)
  response.writeHead(status, location ? { location } : {}).end()
}

async function start(server: Server): Promise<string> {
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const address = await start(http.createServer(respond))

async function resultOf(own: Application, check: SiteCheck, server = address): Promise<string> {
  application = own
  requests = []
  const { passed, detail } = await probe(server, check, server)
  return `${passed ? 'passes' : 'fails'}: ${detail}`
}

/** An application that redirects to HTTPS before it does any work. */
function forcingHttps(status: number): Application {
  return ({ headers }) => (headers['x-forwarded-proto'] === 'https' ? [status] : TO_HTTPS)
}

t.test('the request', async t => {
  const requestHeaders = { host: 'app.internal', 'X-Secret': 'é', 'X-Real-IP': '' }
  const paths = [{ path: '/app', pool: 'shop', strip: true, requestHeaders }]
  await resultOf(() => [200], checkOf({ site: { '*.shop.example': { tls: 'off', paths } } }))
  t.same(requests, [
    {
      'user-agent': 'raft-nginx health check',
      host: 'app.internal',
      'x-forwarded-host': 'www.shop.example',
      'x-forwarded-for': '127.0.0.1',
      'x-forwarded-proto': 'http',
      'x-forwarded-prefix': '/app',
      'x-secret': Buffer.from('é').toString('latin1'),
      connection: 'close',
    },
  ])
  t.hasStrict(checkOf(SHOP, { host: 'own.example' }).request?.headers, { Host: 'own.example' })
  const sourced = { pool: 'shop', requestHeadersFrom: { 'X-Scheme': 'scheme' } }
  t.hasStrict(checkOf({ site: { 'shop.example': sourced } }).request?.headers, {
    'X-Scheme': 'https',
  })
  t.ok(checkOf({ ...SHOP, canary: { shop: { to: 'next' } } }, {}, 'next').request, 'of a canary')
  const shared = { site: { ...SHOP.site, 'blog.example': { pool: 'shop' } } }
  t.equal(checkOf(shared).request, undefined, 'a shared pool speaks for no site')
})

t.test('backends that passed the plain check of 1.2.0 still pass', async t => {
  const check = checkOf(SHOP)
  const session =
    (status: number): Application =>
    ({ headers }) =>
      headers.cookie === 'id=1' ? [status, '/up', 'id=1'] : [302, '/up', 'id=1; Path=/']
  t.equal(await resultOf(session(200), check), 'passes: status 200')
  t.equal(await resultOf(session(500), check), 'fails: status 500')
  t.equal(await resultOf(session(302), check), 'fails: redirects to itself (302)')
  const byOwnName =
    (ofStartPage: number): Application =>
    ({ url, headers }) =>
      headers.host === address ? [200] : [url === '/' ? ofStartPage : 503]
  t.equal(await resultOf(byOwnName(200), check), 'passes: status 200')
  t.equal(await resultOf(byOwnName(500), check), 'fails: status 503', 'unless the site is broken')
})

t.test('a broken release does not pass by a redirect', async t => {
  const check = checkOf(SHOP)
  t.equal(await resultOf(forcingHttps(200), check), 'passes: status 200')
  t.equal(await resultOf(forcingHttps(500), check), 'fails: status 500')
  t.equal(await resultOf(forcingHttps(404), check), 'fails: status 404')
  t.equal(await resultOf(() => TO_HTTPS, check), 'fails: redirects to itself (301)')
  const addingSlash: Application = ({ url }) => (url === '/up' ? [301, '/up/'] : [500])
  t.equal(await resultOf(addingSlash, check), 'fails: status 500')
  t.equal(await resultOf(() => [302, '/login'], check), 'passes: status 302')
})

t.test('what has passed in release 1.2.0 still does, unless visitors get 5xx', async t => {
  const internal: Application = ({ headers }) => [headers['x-forwarded-for'] ? 403 : 200]
  t.equal(await resultOf(internal, checkOf(SHOP)), 'passes: status 200')
  t.equal(await resultOf(forcingHttps(200), checkOf(SHOP, { status: 301 })), 'passes: status 301')
  const verdict = { healthy: true, since: '2026-01-01T00:00:00.000Z', detail: 'status 301' }
  const findings = { servers: { [address]: verdict }, names: {} }
  const check = checkOf({ ...SHOP, health: { shop: findings } })
  t.equal(await resultOf(forcingHttps(404), check), 'passes: status 301')
  t.equal(await resultOf(forcingHttps(500), check), 'fails: status 500')
  application = forcingHttps(200)
  const pool = { ...poolSchema.parse({ servers: [{ address }] }), check }
  const { servers } = await new PoolMonitor(findings).runRound(pool)
  t.strictSame(servers[address], { ...verdict, detail: 'status 200' }, 'the leniency ends')
})

t.test("a server that the site does not trust gets none of the site's headers", async t => {
  const { certificate: cert, key, ca } = await siteCertificate(['app.internal'])
  const secure = await start(https.createServer({ cert, key }, respond))
  const secretsFor = async (serverTls: object): Promise<unknown[]> => {
    const site = { pool: 'shop', protocol: 'https', serverTls, requestHeaders: { secret: 's' } }
    const check = checkOf({ site: { 'shop.example': site } }, { tls: true })
    t.equal(await resultOf(() => [200], check, secure), 'passes: status 200')
    return requests.map(({ secret }) => secret)
  }
  t.strictSame(await secretsFor({ name: 'app.internal', ca }), ['s'])
  t.strictSame(await secretsFor({ verify: false }), ['s'])
  t.strictSame(await secretsFor({ name: 'other.internal', ca }), [undefined])
  t.strictSame(await secretsFor({ name: 'app.internal' }), [undefined])
})

t.test('the guard asks new servers with the request of the site', async t => {
  const broken = await start(
    http.createServer((request, response) => {
      const [status, location = ''] = forcingHttps(500)(request)
      response.writeHead(status, { location }).end()
    }),
  )
  application = forcingHttps(200)
  const [before, after] = [address, broken].map(server =>
    poolSchema.parse({ servers: [{ address: server }], check: { path: '/up', timeoutMs: 20_000 } }),
  )
  const ofPools = (pool: unknown) => (kind: { name: string }) =>
    kind.name === 'pool' ? pool : undefined
  const context = {
    before: ofPools(before),
    after: ofPools(after),
    rules: viewOf(SHOP),
    gateways: (): readonly string[] => [],
    signal: new AbortController().signal,
  } as GuardContext
  const change = { kind: 'pool', id: 'shop', before: before ?? null, after: after ?? null }
  const found = await backendGuard({ probe: probeBackends }).check([change], context)
  t.strictSame(
    found.map(({ message }) => message),
    [`new backends of the pool shop do not answer: ${broken} (status 500)`],
  )
})
