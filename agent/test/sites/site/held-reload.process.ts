// tier: long
// runs: oldest-nginx-in-long

/** Changes of pools reach the visitors of plain sites while nginx cannot be reloaded. */
import { once } from 'node:events'
import { chmodSync, readFileSync, rmSync } from 'node:fs'
import http from 'node:http'
import http2 from 'node:http2'
import https from 'node:https'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import t, { type Test } from 'tap'
import { compilerServer, launchCompiler } from '../../../../scripts/lib/compiler-server.ts'
import { ensureStreamModule } from '../../../../scripts/lib/matrix.ts'
import { killServer, runningPid } from '../../../../scripts/lib/processes.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import { workersOf } from '../../../src/nginx/nginx-processes.ts'
import { hasReason } from '../../../src/sites/model/gateways/state.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { NGINX } from '../../nginx-program.ts'
import { longTest } from '../../tier.ts'
import { signalProcess } from '../../whole-cluster/harness.ts'
import { cli, succeed } from '../certificates/sites.ts'
import { freeAddress, PHP_FPM, startPhp, startUwsgi, UWSGI } from './cgi-backends.ts'
import { Served, type Visit } from './served.ts'

t.setTimeout(600_000)

const hasStreams = ensureStreamModule(NGINX) === null
const gateway = await Served.start(t)
const { node } = gateway
const run = (words: string) => succeed([node], ...words.split(' '))
const { certificate: cert, key, ca } = await siteCertificate(['app.internal'])
const sick = new Set<string>()

/** Responds with its name, and tells what it has got in headers. */
function application(name: string) {
  return (request: http.IncomingMessage, response: http.ServerResponse) => {
    if (request.url === '/health' && sick.has(name)) response.statusCode = 500
    if (request.url === '/missing') response.statusCode = 404
    if (request.url === '/login') response.statusCode = request.headers.cookie ? 200 : 401
    response.setHeader('X-Url', request.url ?? '')
    response.setHeader('X-Connection', request.headers.connection ?? '')
    request.resume().on('end', () => response.end(name))
  }
}

async function start(server: Server, path?: string): Promise<string> {
  await listen(server, path ? { path } : { host: '127.0.0.1', port: 0 })
  t.teardown(() => void server.unref().close())
  server.on('connection', socket => socket.unref())
  if (path === undefined) return `127.0.0.1:${(server.address() as AddressInfo).port}`
  chmodSync(path, 0o666)
  return `unix:${path}`
}

const startHttp = (name: string) => start(http.createServer(application(name)))
const pair = (first: (name: string) => Promise<string>) => Promise.all([first('a'), first('b')])
const [a, b] = await pair(startHttp)
const c = await startHttp('c')
const www = dirname(gateway.save('www/404.html', 'lost'))
gateway.save(
  'www/index.php',
  `<?= ['tcp' => 'a', 'socket' => 'b'][getenv('BACKEND')], $_GET['q'] ?? '';`,
)

interface Kind {
  readonly site?: Site
  readonly pool?: object
  /** Those named `a` and `b`. */
  readonly backends?: readonly string[]
  readonly path?: string
  readonly visit?: Visit
}

const KINDS: Record<string, Kind> = {
  http: {},
  'before-1-4': { site: { defaults: undefined } },
  https: {
    site: { protocol: 'https', serverTls: { name: 'app.internal', ca } },
    backends: await pair(name => start(https.createServer({ cert, key }, application(name)))),
  },
  socket: {
    backends: await pair(name =>
      start(http.createServer(application(name)), join(www, `../${name}.sock`)),
    ),
  },
  named: { backends: [a, b].map(address => address.replace('127.0.0.1', 'localhost')) },
  grpc: {
    site: { protocol: 'grpc' },
    backends: await pair(name => start(http2.createServer((_, response) => response.end(name)))),
  },
  path: {
    site: { pool: undefined, paths: [{ path: '/api', pool: 'path', strip: true }] },
    path: '/api/a%2Fb',
  },
  files: { site: { directory: www }, path: '/no-file' },
  hash: { pool: { balance: 'ip', check: { path: 'tcp' } } },
  least: { pool: { balance: 'least-conn' } },
  sticky: { pool: { balance: 'sticky' } },
  cached: { site: { cache: true } },
  uncached: { site: { cache: true }, visit: { method: 'POST', body: 'x' } },
  stream: { site: { timeout: '5s' }, visit: { headers: { Accept: 'text/event-stream' } } },
  login: {
    site: { access: { service: { url: `http://${c}/login`, signIn: 'https://in.example/' } } },
    visit: { headers: { Cookie: 'user=ann' } },
  },
  guarded: { site: { paths: [{ path: '/admin', access: { allow: ['10.0.0.0/8'] } }] } },
  pages: {
    site: {
      errorPages: { 404: '/404.html' },
      interceptErrors: true,
      paths: [{ path: '/404.html', exact: true, respond: { status: 200, body: 'lost' } }],
    },
  },
}
if (PHP_FPM) {
  const { tcp, socket } = await startPhp(t, gateway)
  const site = { directory: www, protocol: 'fastcgi' } as const
  KINDS.php = { site, backends: [tcp, socket] }
  KINDS['php-query'] = {
    site: { ...site, frontController: '/index.php?q=' },
    backends: [tcp, socket],
    path: '/page',
  }
}
if (UWSGI) {
  const code = (name: string) =>
    `def application(_, go):\n  go('200 OK', [])\n  return [b'${name}']`
  const backends = await pair(name => startUwsgi(t, gateway.save(`${name}.py`, code(name))))
  KINDS.uwsgi = { site: { protocol: 'uwsgi' }, backends }
}

/** Who responds to six requests, such as `a b`. A failure is given by its status. */
async function responders(name: string, { path = '/', visit }: Kind = {}): Promise<string> {
  const url = `http://${name}.example${path}`
  const seen = new Set<string | number>()
  for (let count = 0; count < 6; count++) {
    const { status, body } = await gateway.visit(url, visit)
    seen.add(status === 200 ? body : status)
  }
  return [...seen].sort().join(' ')
}

async function respondersOfKinds(): Promise<Record<string, string>> {
  const entries = Object.entries(KINDS).map(async ([name, kind]) => [
    name,
    await responders(name, kind),
  ])
  return Object.fromEntries(await Promise.all(entries))
}

const everyKind = (value: string) => Object.fromEntries(Object.keys(KINDS).map(key => [key, value]))
const becomes = (name: string, expected: string) =>
  until(`${name} has ${expected}`, async () => (await responders(name)) === expected)

/** The pools of all kinds, in which only the backend at this position is up. */
function poolsWithOnly(position: number): Record<string, object> {
  const pools = Object.entries(KINDS).map(([name, { backends = [a, b], pool }]) => {
    const servers = backends.map((address, at) => ({
      address,
      state: at === position ? 'up' : 'drain',
    }))
    return [`pool/${name}`, { ...pool, servers }]
  })
  return Object.fromEntries(pools)
}

/** The script's requests are told by their header `Connection`. */
async function isPlain(name: string): Promise<boolean> {
  return (await gateway.visit(`http://${name}.example/`)).headers['x-connection'] === ''
}

function workers(): string {
  const all = workersOf(Number(readFileSync(node.nginxPidFile, 'utf8')))
  return all.flatMap(({ pid, isDraining }) => (isDraining ? [] : pid)).join()
}

async function saveEdit(content = 'map $host $later { default 1; }'): Promise<() => void> {
  const file = gateway.save(`${node.id}/nginx/sites/later.conf`, content)
  await until('the compiler sees the edit', async () => {
    const { hasEdit, problem } = await gateway.report()
    return hasEdit || problem !== ''
  })
  return () => rmSync(file)
}

const settled = () => until('nginx is up to date', async () => (await gateway.report()).isSettled)

t.test('sites of all kinds', async t => {
  const sites = Object.entries(KINDS).map(([name, { site }]) => [
    `site/${name}.example`,
    { defaults: '1.4', tls: 'off', pool: name, ...site },
  ])
  await gateway.write({ ...poolsWithOnly(0), ...Object.fromEntries(sites) })
  await run(`site set shop.example --tls off --to ${a} --to ${b}`)
  await run(`site set checked.example --tls off --to ${a} --to ${b}`)
  await run('pool set checked.example --check /health --check-interval 200ms')
  await run(`site set private.example --tls off --to ${a} --to ${b}`)
  await run(`site set quiet.example --tls off --to ${a}`)
  await run(`pool set next ${c}`)
  if (hasStreams) {
    const [, port] = (await freeAddress()).split(':')
    await run(`site set db --tcp ${port} --to ${a} --to ${b}`)
  }
  const own = `server { listen ${node.host}:${gateway.ports.http}; server_name own.example;
    include snippets/raft-nginx/rules.conf;
    location / { set $raft_pool http; include snippets/raft-nginx/pool.conf; } }`
  gateway.save(`${node.id}/nginx/sites/own.conf`, own)
  await run('rules compile')
  t.strictSame(await respondersOfKinds(), everyKind('a'))
})

const { hasMemory } = await gateway.report()
const WITH_MEMORY = { skip: !hasMemory && 'this nginx has no shared memory' }

t.test('without shared memory, a drain fails', { skip: hasMemory && 'it has some' }, async t => {
  const undo = await saveEdit()
  const drain = await cli([node], '--timeout', '3', 'pool', 'drain', 'shop.example', a)
  t.match(drain, { code: 3, stderr: /later\.conf has changed/ })
  t.match((await cli([node], 'status')).stdout, /later\.conf has changed/)
  undo()
  await becomes('shop', 'b')
})

t.test('an upload outlives all backends of the time when it began', WITH_MEMORY, async t => {
  const gone = await Promise.all([freeAddress(), freeAddress()])
  const kinds = ['http', 'https', 'socket', 'path', 'hash', 'sticky', 'cached', 'php', 'uwsgi']
  const names = kinds.filter(name => name in KINDS)
  const uploads = [...names, 'own'].flatMap(name =>
    ['POST', 'PUT'].map(method => ({ name, method })),
  )
  for (const backends of [gone.slice(1), gone]) {
    const servers = backends.map(address => ({ address }))
    const pools = names.map(name => {
      const balance = name === 'hash' ? { balance: 'ip' } : KINDS[name]?.pool
      return [`pool/${name}`, { ...balance, servers }]
    })
    await gateway.write(Object.fromEntries(pools))
    await run('rules compile')
    await settled()
    // nginx sends 100 Continue when it has chosen the upstream block, and waits for the body.
    const headers = { Expect: '100-continue', 'Content-Length': '4' }
    const requests = uploads.map(({ name, method }) => {
      const path = name === 'php' ? '/index.php' : (KINDS[name]?.path ?? '/')
      return gateway.open(`http://${name}.example${path}`, { method, headers })
    })
    await Promise.all(requests.map(request => once(request, 'continue')))
    await gateway.write(poolsWithOnly(1))
    for (const [at, request] of requests.entries()) {
      const [response] = await once(request.end('body'), 'response')
      const what = `${backends.length} backends: ${JSON.stringify(uploads[at])}`
      t.strictSame([response.statusCode, await text(response)], [200, 'b'], what)
      if (uploads[at]?.name === 'path') t.equal(response.headers['x-url'], '/a%2Fb')
    }
  }
  await gateway.write(poolsWithOnly(0))
  await run('rules compile')
  await settled()
})

t.test('beside an unloaded edit', WITH_MEMORY, async t => {
  const undo = await saveEdit()
  const before = workers()

  await t.test('every kind of site follows its pool', async t => {
    await gateway.write(poolsWithOnly(1), { isReloaded: false })
    t.strictSame(await respondersOfKinds(), everyKind('b'))
    t.equal(await responders('own'), 'b', "the operator's own server")
    t.equal(await isPlain('quiet'), true, 'other sites keep their upstream blocks')

    const path = await gateway.visit('http://path.example/api/a%2Fb?c')
    t.equal(path.headers['x-url'], '/a%2Fb?c')
    t.match(await gateway.visit('http://pages.example/missing'), { status: 404, body: 'lost' })
    t.match(await gateway.redirect('http://login.example/'), /^302 https:\/\/in\.example\//)
    const { headers } = await gateway.visit('http://sticky.example/')
    t.equal(headers['set-cookie']?.length, 1)
  })

  await t.test('every command is active when it returns', async t => {
    const commands: readonly (readonly [words: string, responders: string])[] = [
      [`pool drain shop.example ${a} --wait 30`, 'b'],
      [`pool up shop.example ${a}`, 'a b'],
      [`pool remove shop.example ${b}`, 'a'],
      [`pool add shop.example --backup ${c}`, 'a'],
      [`pool down shop.example ${a}`, 'c'],
      [`site set shop.example --to ${b} --backup ${a}`, 'b'],
      [`pool set shop.example ${b}`, 'b'],
      ['canary set shop.example --to next --percent 100', 'c'],
      [`pool set next ${a}`, 'a'],
      ['canary remove shop.example', 'b'],
    ]
    for (const [words, expected] of commands) {
      await run(words)
      t.equal(await responders('shop'), expected, words)
    }
    await run(`pool register shop.example ${c} --once --ttl 10m`)
    await t.resolves(becomes('shop', 'b c'), 'a registered backend serves after its first check')
    await run(`pool register shop.example ${c} --once --ttl 3s`)
    await t.resolves(becomes('shop', 'b'), 'the registration expires')
  })

  await t.test('a health check takes a backend out, and back in', async t => {
    sick.add('a')
    await t.resolves(becomes('checked', 'b'))
    sick.clear()
    await t.resolves(becomes('checked', 'a b'))
  })

  await t.test('a request is retried on other backends', async t => {
    const dead = await Promise.all([freeAddress(), freeAddress()])
    const servers = [...dead, c].map(address => ({ address }))
    const pools = { 'pool/http': { servers }, 'pool/path': { servers } }
    await gateway.write({ ...pools, 'pool/least': { servers: [] } }, { isReloaded: false })
    t.equal(await responders('path', KINDS.path), 'c')
    t.equal(await responders('http', { visit: { method: 'POST', body: 'x' } }), 'c')
    t.equal(await responders('least'), '503')
  })

  await t.test('what needs the reload fails, and holds back no other pool', async t => {
    const secure = KINDS.https?.backends?.[0]
    const changes = [
      `site set checked.example --to https://${secure} --verify off --force`,
      ...(hasStreams ? [`pool drain db ${a}`] : []),
    ]
    for (const words of changes) {
      const result = await cli([node], '--timeout', '3', ...words.split(' '))
      t.match(result, { code: 3, stderr: /later\.conf has changed/ }, words)
    }
    t.equal(await responders('checked'), 'a b', 'a new protocol comes with its backends')
    const { stdout } = await cli([node], 'status')
    t.match(stdout, /sites keep the former backends of checked\.example(, db)? until/)
    await run(`site set shop.example --to ${b} --to ${c}`)
    await run(`pool drain shop.example ${b} --wait 30`)
    t.equal(await responders('shop'), 'c')
  })

  await t.test('a new backend waits for the access rules that came with it', async t => {
    const exitOf = async (words: string) =>
      (await cli([node], '--timeout', '3', ...words.split(' '))).code
    t.equal(await exitOf(`site set private.example --to ${c} --allow 10.0.0.0/8 --force`), 3)
    t.equal(await responders('private'), 'a b')
    await exitOf(`pool set private.example ${b}`)
    await t.resolves(becomes('private', 'b'), 'a known backend can still be removed')
  })

  await t.test('the reload makes the site plain again, and no request fails', async t => {
    t.equal(workers(), before, 'nginx was not reloaded so far')
    t.equal(await isPlain('shop'), false)
    undo()
    const seen = new Set<string>()
    await until('the site is plain', async () => {
      seen.add(await responders('shop'))
      return isPlain('shop')
    })
    t.strictSame([...seen], ['c'])
  })
})

/** Each returns the function that ends it. */
const OBSTACLES: Record<string, (t: Test) => Promise<() => unknown>> = {
  'a broken file': () => saveEdit('no_such_directive;'),
  async 'a port that the master cannot open'(t) {
    const other = createServer().listen(0, '127.0.0.1').unref()
    await once(other, 'listening')
    const { port } = other.address() as AddressInfo
    const undo = await saveEdit(`server { listen 127.0.0.1:${port}; }`)
    const refused = { code: 3, stdout: /failed: nginx has refused the reload/ }
    t.match(await cli([node], 'rules', 'compile'), refused)
    const hasFailed = async () => hasReason(await gateway.report(), 'reload-failed')
    await t.resolves(until('the report has the cause', hasFailed))
    return undo
  },
  async 'a compiler that hangs'() {
    const pid = runningPid(compilerServer(node))
    signalProcess(pid, 'SIGSTOP')
    return () => signalProcess(pid, 'SIGCONT')
  },
  async 'no compiler'() {
    await killServer(compilerServer(node))
    return () => launchCompiler(node)
  },
}

for (const [name, begin] of Object.entries(hasMemory ? OBSTACLES : {})) {
  longTest(`beside ${name}`, async t => {
    await run(`site set quiet.example --to ${a} --to ${b}`)
    await run(`pool up quiet.example ${a}`)
    await run('rules compile')
    await settled()
    const end = await begin(t)
    const before = workers()
    try {
      await run(`pool drain quiet.example ${a} --wait 30`)
      t.equal(await responders('quiet'), 'b')
      t.equal(workers(), before)
    } finally {
      await end()
    }
    await until('the site is plain', () => isPlain('quiet'))
    t.equal(await responders('quiet'), 'b')
  })
}
