// tier: long

/** What a real nginx says about requests that end badly. Neither agent nor compiler runs; the collector runs in the test. */
import { once } from 'node:events'
import { mkdirSync, promises, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import http2 from 'node:http2'
import { syncBuiltinESMExports } from 'node:module'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { sendRequest } from '../../../src/lib/os/http-request.ts'
import { trafficLogs } from '../../../src/nginx/traffic-logs.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { ThisHost } from '../../../src/sites/pools/local/this-host.ts'
import { checkSchema } from '../../../src/sites/pools/schema.ts'
import { ByPath, rankedBy } from '../../../src/sites/traffic/by-path.ts'
import { Collector } from '../../../src/sites/traffic/collect/collector.ts'
import { causeOf } from '../../../src/sites/traffic/requests/cause.ts'
import { parseLine } from '../../../src/sites/traffic/requests/parse.ts'
import { RecentLines } from '../../../src/sites/traffic/requests/recent.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { type Gateway, renderedGateway } from '../compiler/gateway.ts'
import { serveFixture } from '../compiler/serve-fixture.ts'
import { line as logLine } from './lines.ts'

t.setTimeout(300_000)

const SITE = 'shop.example'
const PAGE = 'page '.repeat(400)
const OK = 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: text/html\r\n'
const SIZED = `${OK}Content-Length: ${PAGE.length}\r\n\r\n`
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`
const CHUNK = `${PAGE.length.toString(16)}\r\n${PAGE}\r\n`

/** By the last segment of the path: what the backend sends before it closes the connection. */
const RESPONSES: Readonly<Record<string, string>> = {
  sized: SIZED + PAGE,
  'sized-none': SIZED,
  'sized-half': SIZED + PAGE.slice(1_000),
  chunked: `${CHUNKED}${CHUNK}0\r\n\r\n`,
  'chunked-empty': `${CHUNKED}0\r\n\r\n`,
  'chunked-none': CHUNKED,
  'chunked-half': CHUNKED + CHUNK,
  'until-close': `${OK}\r\n${PAGE}`,
  'not-modified': 'HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n',
  accel: `${OK}X-Accel-Redirect: /own\r\nTransfer-Encoding: chunked\r\n\r\n`,
  missing: 'HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n',
  broken: 'HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n',
}

async function startBackend(t: Test): Promise<string> {
  const sockets = new Set<Socket>()
  const server = createServer(socket => {
    sockets.add(socket.on('error', () => {}))
    socket.once('data', head => {
      const name = /^\S+ \S*\/([\w-]*)/.exec(`${head}`)?.[1] ?? ''
      if (name === 'stalls') socket.write(SIZED + PAGE.slice(1_000))
      else if (name !== 'hangs') socket.end(RESPONSES[name] ?? '')
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

function writeSite(gateway: Gateway, backend: string): void {
  const pass = `proxy_pass http://${backend};`
  writeFileSync(
    gateway.path('sites/shop.conf'),
    `limit_conn_zone $server_name zone=of_site:64k;
    upstream none { server ${backend} down; }
    upstream half { server unix:${gateway.path('dead')} max_fails=0; server ${backend} backup; }
    server {
      listen unix:${gateway.path('h1')}; listen unix:${gateway.path('h2')} http2;
      server_name ${SITE} *.${SITE};
      include snippets/raft-nginx/traffic.conf;
      proxy_http_version 1.1; gzip on;
      location /buffered/ { ${pass} }
      location /direct/ { ${pass} proxy_buffering off; }
      location /hasty/ { ${pass} proxy_buffering off; proxy_read_timeout 300ms; }
      location /paged/ { ${pass} proxy_intercept_errors on; error_page 500 /own; }
      location /dead/ { proxy_pass http://unix:${gateway.path('dead')}; }
      location /none/ { proxy_pass http://none; }
      location /half/ { proxy_pass http://half; }
      location /small/ { ${pass} client_max_body_size 1; }
      location /private/ { ${pass} auth_basic staff; auth_basic_user_file /dev/null; }
      location /narrow/ { ${pass} proxy_buffering off; limit_conn of_site 1; }
      location = /own { return 200 own; }
    }`,
  )
}

interface Visit {
  readonly path: string
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  /** after the header of the response */
  readonly leaves?: boolean
}

/** @returns whether the client has got a whole response */
function visitByHttp1(gateway: Gateway, { leaves, headers, ...visit }: Visit): Promise<boolean> {
  const options = { ...visit, socketPath: gateway.path('h1'), headers: { host: SITE, ...headers } }
  return new Promise(resolve => {
    const request = http.request({ ...options, agent: false }, response => {
      response.on('error', () => {}).on('close', () => resolve(response.complete))
      if (leaves) request.destroy()
      else response.resume()
    })
    request.on('error', () => resolve(false)).end()
  })
}

async function visitByHttp2(gateway: Gateway, { path, headers }: Visit): Promise<boolean> {
  const createConnection = () => connect(gateway.path('h2'))
  const session = http2.connect(`http://${SITE}`, { createConnection }).on('error', () => {})
  const stream = session.request({ ':path': path, ...headers }).on('error', () => {})
  await new Promise(resolve => stream.resume().on('close', resolve))
  session.destroy()
  return stream.rstCode === 0
}

/** @returns by path, whether the client has got a whole response */
async function visitInAllWays(
  gateway: Gateway,
  visit: typeof visitByHttp1,
): Promise<Map<string, boolean>> {
  const verdicts = new Map<string, boolean>()
  const names = Object.keys(RESPONSES).filter(name => !['missing', 'broken'].includes(name))
  for (const mode of ['buffered', 'direct'])
    for (const encoding of ['gzip', 'identity'])
      for (const name of names) {
        const path = `/${mode}/${visit.name}/${encoding}/${name}`
        verdicts.set(path, await visit(gateway, { path, headers: { 'accept-encoding': encoding } }))
      }
  return verdicts
}

t.test('requests through a real nginx', async t => {
  const gateway = await renderedGateway(t)
  writeSite(gateway, await startBackend(t))
  await gateway.startNginx()
  const clock = new SystemClock()
  const byPath = new ByPath(clock)
  const recent = new RecentLines(clock)
  const collector = new Collector({
    directory: gateway.path('traffic'),
    from: null,
    onBatch: ({ tallies }) => {
      for (const tally of tallies) {
        byPath.add(tally)
        recent.add(tally)
      }
    },
    clock,
    logger: { info() {}, warn() {}, error() {} },
  })
  t.teardown(() => collector.close())
  const counts = () => byPath.counts(SITE, 0, Number.POSITIVE_INFINITY)
  const outcomeOf = async (path: string): Promise<string | undefined> => {
    await until(`${path} is counted`, () => counts().paths.has(path))
    const found = Object.entries(counts().paths.get(path) ?? {})
    return found.find(([name, count]) => name !== 'requests' && count > 0)?.[0]
  }

  await t.test('a response is incomplete if the client finds it so', async t => {
    // One protocol at a time: both together have more paths than the ranking of one second keeps.
    for (const visit of [visitByHttp1, visitByHttp2]) {
      const verdicts = await visitInAllWays(gateway, visit)
      t.equal([...verdicts.values()].filter(isWhole => !isWhole).length, 16)
      for (const [path, isWhole] of verdicts) {
        // No variable of nginx shows this one, and the manual says so.
        const looksWhole = isWhole || path.endsWith('/identity/chunked-half')
        t.equal(await outcomeOf(path), looksWhole ? 'succeededGet' : 'incomplete', path)
      }
    }
  })

  await t.test('other outcomes', async t => {
    const cases: [Visit, string][] = [
      [{ path: '/direct/stalls', leaves: true }, 'succeededGet'],
      [{ path: '/hasty/stalls' }, 'incomplete'],
      [{ path: '/direct/head/sized-none', method: 'HEAD' }, 'succeededOther'],
      [{ path: '/direct/post/sized', method: 'POST' }, 'succeededOther'],
      [{ path: '/direct/missing' }, 'notFound'],
      [{ path: '/paged/broken', method: 'POST' }, 'serverErrors'],
      [{ path: '/direct' }, 'redirects'],
    ]
    for (const [visit] of cases) await visitByHttp1(gateway, visit)
    for (const [{ path }, outcome] of cases) t.equal(await outcomeOf(path), outcome, path)
  })

  await t.test('each failure has its cause', async t => {
    const stalled = connect(gateway.path('h1'))
    t.teardown(() => stalled.destroy())
    stalled.write(`GET /narrow/stalls HTTP/1.1\r\nHost: ${SITE}\r\n\r\n`)
    await once(stalled, 'data')
    const dead = 'cannot connect: nothing listens on the socket, or nginx may not open it'
    const large = { 'content-length': '2' }
    const cases: [Visit, string][] = [
      [{ path: '/dead/' }, `GET 502 ${dead}`],
      [{ path: '/hasty/hangs' }, 'GET 504 timeout: the backend did not answer'],
      [
        { path: '/direct/shut' },
        'GET 502 the backend closed the connection, or its header is invalid or too large',
      ],
      [{ path: '/none/' }, 'GET 502 no healthy backend'],
      [{ path: '/half/sized' }, `GET 200 served after a failed attempt: ${dead}`],
      [{ path: '/direct/sized-half' }, 'GET 200 the backend broke off its response'],
      [{ path: '/paged/put/broken', method: 'PUT' }, 'PUT 500 the backend answered 500'],
      [{ path: '/small/', method: 'POST', headers: large }, 'POST 413 body too large'],
      [{ path: '/private/' }, 'GET 401 password missing or wrong, or not signed in'],
      [{ path: '/narrow/sized' }, 'GET 503 over the connection limit of the site'],
      [{ path: '/direct/2/stalls', leaves: true }, 'GET 200 the visitor left during the response'],
      [{ path: '/direct/sized' }, 'GET 200 '],
    ]
    for (const [visit] of cases) await visitByHttp1(gateway, visit)
    const facts = { mayUseTls: false, checkOf: () => null }
    for (const [{ path }, expected] of cases) {
      const { line, outcome } = await until(`${path} is kept`, () =>
        recent.of(SITE, Number.POSITIVE_INFINITY).find(kept => parseLine(kept.line).path === path),
      )
      const parsed = parseLine(line)
      t.equal(`${parsed.method} ${parsed.status} ${causeOf(parsed, outcome, facts)}`, expected)
    }
  })

  await t.test('a socket that only nginx can open is checked too', async t => {
    // The unit of an installed agent hides /home and /tmp in the same way.
    t.capture(promises, 'access', () =>
      Promise.reject(Object.assign(new Error(), { code: 'ENOENT' })),
    )
    syncBuiltinESMExports()
    t.teardown(() => void setImmediate(syncBuiltinESMExports))
    const host = new ThisHost(gateway.node.edgeSocket, [])
    const check = (name: string, path = 'tcp') =>
      host.checkBackend(`unix:${gateway.path(name)}`, checkSchema.parse({ path }))
    let connections = 0
    const server = createServer(socket => void (socket.destroy() && connections++))
    await once(server.listen({ path: gateway.path('app'), writableAll: true }), 'listening')
    t.teardown(() => void server.close())
    t.hasStrict([await check('app'), connections], [{ passed: true }, 0], 'it is not disturbed')
    t.equal(await check('app', '/health'), null, 'a connection does not show that a path works')
    // Under another name, the file stays when the server closes, as after a crash.
    renameSync(gateway.path('app'), gateway.path('moved'))
    symlinkSync(gateway.path('moved'), gateway.path('link'))
    t.hasStrict([await check('link'), connections], [{ passed: true }, 1], 'nginx has connected')
    await once(server.close(), 'close')
    for (const path of ['tcp', '/health'])
      t.strictSame(await check('moved', path), { passed: false, detail: 'connection refused' })
  })

  await t.test('names, and the limits of a line', async t => {
    const long = `${'x'.repeat(2_000)}.${SITE}`
    await visitByHttp1(gateway, { path: '/own', method: 'X'.repeat(2_000) })
    await visitByHttp1(gateway, { path: '/own', headers: { host: long } })
    await visitByHttp1(gateway, { path: '/own?secret', headers: { host: `WWW.${SITE}:80` } })
    await until('the name is counted', () => counts().names.has(`www.${SITE}`))
    const names = rankedBy(
      counts().names,
      ({ succeededGet, succeededOther, redirects }) => succeededGet + succeededOther + redirects,
    )
    t.strictSame(
      names.map(([name]) => name),
      [SITE, `www.${SITE}`],
    )
    const text = trafficLogs(gateway.path('traffic'))
      .map(log => readFileSync(log, 'utf8'))
      .join('')
    const lines = text.split('\n').slice(0, -1)
    t.notMatch(text, 'secret')
    t.ok(lines.every(line => line.length < 500))
    t.strictSame(new Set(lines.map(line => line.split('\t').length)), new Set([14]))
  })
})

t.test('a refusal of a generated site names its option', async t => {
  const directory = temporaryDirectory(t)
  mkdirSync(join(directory, 'folder'))
  for (const name of ['a.html', '.env', 'a.php']) writeFileSync(join(directory, name), 'a')
  const nobody = `unix:${directory}/nobody.sock`
  const paths = [
    { path: '/allow', access: { allow: ['10.0.0.0/8'] } },
    { path: '/deny', access: { deny: ['127.0.0.0/8'] } },
    { path: '/users', access: { users: { a: '$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/' } } },
    { path: '/service', access: { service: { url: 'http://127.0.0.1:1/' } } },
    { path: '/agents', to: [nobody], denyUserAgents: ['Bot'] },
    { path: '/methods', methods: ['GET'] },
    { path: '/small', bodySize: '1k' },
    { path: '/closed', respond: { status: 503 } },
    { path: '/internal', internal: true },
    { path: '/rewritten', rewrite: '/nothing' },
    { path: '/download', rewrite: '/$1' },
    { path: '/page', directory, php: [nobody], frontController: false },
    { path: '/outside', directory: '/usr/share' },
    { path: '/php', directory, php: [nobody], scripts: ['/index.php'] },
    { path: '/stream', directory, php: [nobody], bufferRequests: false },
  ]
  const { port } = await serveFixture(t, {
    sites: { [SITE]: { tls: 'off', directory, paths } },
    rules: {},
    nginx: '',
    settings: { roots: [directory] },
    host: { directories: { '/usr/share': 'outside' } },
  })
  const stored = paths.map(({ to, php, ...path }) => ({
    ...path,
    ...((to ?? php) && { pool: 'any' }),
    ...(php && { protocol: 'fastcgi' }),
  }))
  const settings = { directory, paths: stored } as Site
  const cases: [request: string, cause: RegExp, headers?: Record<string, string>][] = [
    ['GET /allow/a', /^403 [^,]*--allow\)$/],
    ['GET /%64eny/a', /^403 [^,]*--deny 127.0.0.0\/8\)$/],
    ['GET /agents', /^403 [^,]*--deny-user-agent\)$/, { 'User-Agent': 'Bot' }],
    ['GET /folder/', /^403 the folder has no index.html/],
    ['GET /users/a', /^401 [^,]*--user\)$/],
    ['GET /service/a', /^500 the access service/],
    ['POST /methods/a', /^405 .*--methods$/],
    ['POST /a.html', /^405 .* for a file/],
    ['POST /small/a', /^413 .*--body-size 1k/, { 'Content-Length': '2000' }],
    ['POST /stream/a.php', /^411 .*--buffer-requests/, { 'Transfer-Encoding': 'chunked' }],
    ['GET /a.html', /^416 .*range/, { Range: 'bytes=5-' }],
    ['GET /closed', /^503 .*--respond 503/],
    ['GET /outside/a', /^503 .*sites.roots/],
    ['GET /internal/a', /^404 .*--internal/],
    ['GET /rewritten', /^404 .*--rewrite/],
    ['GET /.env', /^404 .* with a dot/],
    ['GET /a.php', /^404 .*--serve-scripts/],
    ['GET /a.PY%20copy', /^404 .*--serve-scripts/],
    ['GET /download/a.rb', /^404 .*--serve-scripts/],
    ['GET /page/a.inc', /^404 .*--serve-scripts/],
    ['GET /php/a.php', /^404 .*--scripts/],
    ['GET /b.html', /^404 .* no such file/],
    ['GET /INTERNAL/a', /^400 .*ambiguous spelling/],
  ]
  for (const [request, expected, headers] of cases) {
    const [method, path] = request.split(' ')
    const visit = { host: '127.0.0.1', port, method, path, headers: { Host: SITE, ...headers } }
    const { status } = await sendRequest({ ...visit, timeoutMs: 10_000, bytesMax: 65_536 })
    const logged = logLine({
      path,
      status: `${status}`,
      address: '127.0.0.1',
      request: `${SITE} ${method}`,
    })
    const facts = { mayUseTls: false, checkOf: () => null, settings }
    t.match(
      `${status} ${causeOf(parseLine(logged.slice(0, -1)), 'clientErrors', facts)}`,
      expected,
      request,
    )
  }
})
