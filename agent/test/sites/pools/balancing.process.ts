// tier: long

/** Where nginx chooses a backend by itself, it must choose as the script does. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import t, { type Test } from 'tap'
import { freePort } from '../../../../njs/test/gateway/mock-cluster.ts'
import { App } from '../../../../njs/test/pools/applications.ts'
import { fetchPage, type Visit } from '../../../../njs/test/rules/fleet.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { sized } from '../../tier.ts'
import { serveFixture } from '../compiler/serve-fixture.ts'

const KEYS = sized(120, 600)
const CHECK = { path: 'tcp' }
/** As the leader marks a pool with nginx's hash. */
const salt = '0'.repeat(32)
const SHOWS_SCRIPT = `map $raft_pool_try $is_scripted { "" ""; default 1; }
  add_header X-Scripted $is_scripted always;`
const HASHES = { ip: 'ip', user: 'header:X-User', path: 'path' }
const CANARIES = {
  asked: { header: 'X-Side=$new', cookie: 'try_it' },
  numbered: { percent: 12.34, sticky: true },
  hashed: { percent: 50 },
  random: { percent: 50 },
}

/** `canary` is the percentage for a canary whose backend is dead. */
const WRITE_KINDS: Record<string, { balance?: string; key?: string; canary?: number }> = {
  turns: {},
  least: { balance: 'least-conn' },
  sticky: { balance: 'sticky' },
  hash: { balance: HASHES.user, key: 'ann' },
  keyless: { balance: HASHES.user },
  canary: { canary: 100 },
  'hash-canary': { balance: HASHES.user, key: 'ann', canary: 99.99 },
  'hash-stable': { balance: HASHES.user, key: 'ann', canary: 0.01 },
}
const WRITE_POOLS = Object.entries(WRITE_KINDS).flatMap(([kind, pool]) =>
  ['PUT', 'DELETE', 'POST', 'PATCH', 'MOVE'].map(
    method => [`new-${kind}-${method.toLowerCase()}`, { ...pool, method }] as const,
  ),
)

interface Answer {
  readonly backend: string
  /** a script has chosen the backend */
  readonly isScripted: boolean
  readonly cookies: string
}

/** @param url the pool's name, and a path */
type Ask = (url: string, visit?: Visit) => Promise<Answer>

t.setTimeout(300_000)
t.test('nginx and the script choose alike', { timeout: 300_000 }, async t => {
  const apps = await Promise.all([...'abcn'].map(name => App.start(t, name, name === 'c')))
  const [, b, c, n] = apps
  const faulty = await faultyBackends(t)
  const { sites, rules } = sitesFor(apps)
  const { port, log } = await serveFixture(t, {
    sites: { ...sites, ...faulty.sites },
    earlier: Object.keys(faulty.sites).filter(name => !name.startsWith('new')),
    rules: { ...rules, ...faulty.rules },
    nginx: SHOWS_SCRIPT,
  })
  const ask: Ask = async (url, visit) => {
    const [pool, ...path] = url.split('/')
    const { body, headers } = await fetchPage(port, `/${path.join('/')}`, {
      ...visit,
      host: `${pool}.example`,
    })
    const cookies = (headers['set-cookie'] ?? []).map(cookie => cookie.split(';')[0]).join('; ')
    return { backend: body, isScripted: 'x-scripted' in headers, cookies }
  }
  const options = { timeout: 120_000 }
  await t.test('further attempts', options, t => retries(t, port, faulty))
  await t.test('no second backend gets a write', options, t => writes(t, port, faulty))
  await t.test('canaries', options, t => canaries(t, ask, () => n?.stop()))
  await t.test('hashes', options, t => hashes(t, ask, () => c?.stop()))
  await t.test('sticky sessions', options, t => stickySessions(t, ask, () => b?.stop()))
  t.notMatch(log(), /js exception|\[alert\]|variables_hash/)
})

/** Each pool has a plain site, and one that uses the snippets because it also names a missing pool. */
function sitesFor(apps: readonly App[]): { sites: object; rules: object } {
  const serversOf = (names: string): object[] =>
    apps
      .filter(app => names.includes(app.name))
      .map(({ address }, at) => ({ address, weight: at + 1 }))
  const pools: Record<string, object> = { sticky: { servers: serversOf('ab'), balance: 'sticky' } }
  const rules: Record<string, object> = {}
  const sites: Record<string, object> = {}
  const passed = { healthy: true, since: '2026-01-01T00:00:00Z', detail: '' }
  const verdicts = Object.fromEntries(apps.slice(0, 2).map(({ address }) => [address, passed]))
  for (const [name, balance] of Object.entries(HASHES)) {
    pools[name] = { servers: serversOf('abc'), balance, salt, check: CHECK }
    rules[`health/${name}`] = { checker: 'node0', names: {}, servers: verdicts }
    pools[`${name}-script`] = { servers: serversOf('abc'), balance, salt }
  }
  for (const [name, canary] of Object.entries(CANARIES)) {
    const hash = name === 'hashed' && { balance: HASHES.user, salt, check: CHECK }
    pools[name] = { servers: serversOf('a'), ...hash }
    rules[`pool/${name}-next`] = { servers: serversOf('n'), ...hash }
    rules[`canary/${name}`] = { to: `${name}-next`, ...canary }
  }
  for (const [pool, rule] of Object.entries(pools)) {
    rules[`pool/${pool}`] = rule
    sites[`${pool}.example`] = { tls: 'off', pool }
    sites[`${pool}-snippets.example`] = { tls: 'off', pool, paths: [{ path: '/x', pool: 'none' }] }
  }
  return { sites, rules }
}

/** One letter for each key. */
async function backendsOf(
  t: Test,
  chooser: 'nginx' | 'the script',
  ask: (key: number) => Promise<Answer>,
): Promise<string> {
  const isExpected = ({ isScripted }: Answer): boolean => isScripted === (chooser !== 'nginx')
  const answers: Answer[] = []
  for (let key = 0; key < KEYS; key++) answers.push(await ask(key))
  t.ok(answers.every(isExpected), `${chooser} chooses`)
  return answers.map(({ backend }) => backend).join('')
}

async function hashes(t: Test, ask: Ask, stopC: () => void): Promise<void> {
  let noise = 0
  const askers = {
    ip: (pool: string, key: number) =>
      ask(`${pool}/`, { from: `127.1.${key >> 7}.${(key & 127) + 1}` }),
    user: (pool: string, key: number) => ask(`${pool}/`, { headers: { 'X-User': `\xe4${key}` } }),
    path: (pool: string, key: number) => ask(`${pool}/a%2F${key}?${noise++}`),
  }
  let backends = ''
  for (const [pool, asker] of Object.entries(askers)) {
    backends = await backendsOf(t, 'nginx', key => asker(pool, key))
    t.equal(await backendsOf(t, 'the script', key => asker(`${pool}-script`, key)), backends, pool)
    t.equal(new Set(backends).size, 3)
  }
  stopC()
  let moved = ''
  for (let key = 0; key < KEYS; key++) moved += (await askers.path('path', key)).backend
  t.match(moved, new RegExp(`^${backends.replaceAll('c', '[ab]')}$`), 'only its keys move')
}

async function stickySessions(t: Test, ask: Ask, stopB: () => void): Promise<void> {
  const cookieOf = (name: string): Promise<string> =>
    until(`a visitor of ${name}`, async () => {
      const { backend, cookies } = await ask('sticky/')
      return backend === name && cookies
    })
  const ofA = await cookieOf('a')
  const ofB = await cookieOf('b')
  const visit = (Cookie: string) => ask('sticky/', { headers: { Cookie } })
  const inTurns = (key: number) => visit(`x=1; ${key % 2 ? ofB : ofA}; y=2`)
  t.equal(await backendsOf(t, 'nginx', inTurns), 'ab'.repeat(KEYS / 2))
  t.equal((await visit(ofA)).cookies, '')
  t.match((await visit('raft_pool_sticky=0123456789abcdef')).cookies, /^raft_pool_sticky=/)
  stopB()
  t.hasStrict(await visit(ofB), { backend: 'a', cookies: ofA }, 'a retry moves the visitor')
}

async function canaries(t: Test, ask: Ask, stopCanary: () => void): Promise<void> {
  const sidesOf = async (pool: string, headers: (key: number) => Record<string, string>) => {
    const at = (path: string) => (key: number) => ask(pool + path, { headers: headers(key) })
    const sides = await backendsOf(t, 'nginx', at('/'))
    t.equal(await backendsOf(t, 'the script', at('-snippets/')), sides, pool)
    return sides
  }
  const asking = [{ 'X-Side': '$new' }, { 'X-Side': 'old' }, { Cookie: 'try_it=0' }]
  t.equal(await sidesOf('asked', key => asking[key % 3] ?? {}), 'nan'.repeat(KEYS / 3))

  const numbered = await sidesOf('numbered', key => ({
    Cookie: `raft_canary_numbered=${1_134 + key}`,
  }))
  t.equal(numbered, 'n'.repeat(100).padEnd(KEYS, 'a'))
  t.match((await ask('numbered/')).cookies, /^raft_canary_numbered=\d+$/)

  const hashed = await sidesOf('hashed', key => ({ 'X-User': `\xe4${'-'.repeat(key % 4)}${key}` }))
  t.match(hashed, /an.*na/)

  const share =
    (await backendsOf(t, 'nginx', () => ask('random/'))).replaceAll('a', '').length / KEYS
  t.ok(share > 0.2 && share < 0.8, `${share} at random`)

  stopCanary()
  const { backend } = await ask('asked/', { headers: { 'X-Side': '$new' } })
  t.equal(backend, 'a', 'the stable pool serves for a dead canary')
}

/** They close the connection for `/close`, never respond to `/hang` or the first `/hang-once`, and otherwise send back what they have got. */
async function faultyBackends(t: Test) {
  const seen: string[] = []
  const start = async (): Promise<string> => {
    const server = createServer(async (request, response) => {
      const line = `${request.method} ${request.url} ${(await request.toArray()).join('')}`.trim()
      seen.push(line)
      if (request.url === '/hang-once' && seen.length === 1) return
      if (request.url === '/close') request.socket.destroy()
      else if (request.url !== '/hang') response.end(line)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    t.teardown(() => void server.close().closeAllConnections())
    return `127.0.0.1:${server.address().port}`
  }
  const one = await start()
  const other = await start()
  const third = await start()
  const dead = `127.0.0.1:${await freePort()}`
  const site = (to: string[], more = {}) => ({ tls: 'off', check: false, to, ...more })
  const page = { path: '/sorry', respond: { status: 200, body: 'sorry' } }
  const sites = {
    'sole.example': site([one], { timeout: '1s' }),
    'two.example': site([one, other], { timeout: '1s' }),
    'new.example': site([one, other], { timeout: '4s', connectTimeout: '1s' }),
    'new-put.example': site([`${dead}*9`, one]),
    'new-paged.example': site([dead], { errorPages: { 502: '/sorry' }, paths: [page] }),
    'paged.example': site([dead], { errorPages: { 502: '/sorry' }, paths: [page] }),
    ...Object.fromEntries(
      ['put', 'post'].map(name => [`${name}.example`, site([`${dead}*9`, one])]),
    ),
    'strip.example': site([one], {
      paths: [{ path: '/a', to: [`${dead}*9`, one], strip: true, check: false }],
    }),
  }
  // Each write has a pool of its own, in which nginx has not seen the dead backend fail yet.
  const rules: Record<string, object> = {}
  const poolOf = (addresses: string[], weight = 1) =>
    addresses.map(address => ({ address, weight: address === dead ? weight : 1 }))
  for (const [name, { balance, canary, key }] of WRITE_POOLS) {
    // The dead backend is the first in turn, and its weight gives it the key.
    const servers = poolOf([dead, one, other, third], key ? 200 : 1)
    rules[`pool/${name}`] = { servers, balance, ...(balance && { salt, check: CHECK }) }
    if (canary) {
      rules[`pool/${name}-next`] = { servers: poolOf([dead]), check: CHECK }
      rules[`canary/${name}`] = { to: `${name}-next`, percent: canary }
    }
    Object.assign(sites, { [`${name}.example`]: { tls: 'off', pool: name } })
  }
  return { sites, rules, seen }
}

/** The first backend is unreachable, and the second closes the connection after it has read the request. */
async function writes(t: Test, port: number, { seen }: { seen: string[] }): Promise<void> {
  for (const [name, { method, key }] of WRITE_POOLS) {
    const headers = { 'Content-Length': '4', ...(key && { 'X-User': key }) }
    const visit = { host: `${name}.example`, method, headers, body: 'body' }
    const send = async (path: string): Promise<string> => {
      seen.length = 0
      const got = await fetchPage(port, path, visit)
      return `${got.status} by ${got.headers['x-scripted'] ? 'the script' : 'nginx'}: ${seen}`
    }
    t.equal(await send('/close'), `502 by nginx: ${method} /close body`, name)
    t.equal(await send('/'), `200 by nginx: ${method} / body`, name)
    t.equal(
      await send('/close'),
      `502 by nginx: ${method} /close body`,
      `${name}, on a kept connection`,
    )
  }
}

async function retries(t: Test, port: number, { seen }: { seen: string[] }): Promise<void> {
  const send = async (line: string): Promise<string> => {
    const [site, method, path = '', body] = line.split(' ')
    const headers = body ? { 'Content-Length': `${body.length}` } : {}
    seen.length = 0
    const got = await fetchPage(port, path, { host: `${site}.example`, method, headers, body })
    t.notOk(got.headers['x-scripted'])
    return `${got.status}, sent ${seen.length}${got.body.startsWith('<') ? '' : `: ${got.body}`}`
  }
  for (const [line, expected] of [
    ['put PUT /a%2Fb?c body', '200, sent 1: PUT /a%2Fb?c body'],
    ['post POST / body', '200, sent 1: POST / body'],
    ['strip DELETE /a/a/b%2Fc', '200, sent 1: DELETE /a/b%2Fc'],
    ['new-put PUT / body', '200, sent 1: PUT / body'],
    ['new-paged GET /', '502, sent 0: sorry'],
    ['new PUT /close body', '502, sent 1'],
    ['new POST /close body', '502, sent 1'],
    ['new GET /hang-once', '200, sent 2: GET /hang-once'],
    ['new GET /', '200, sent 1: GET /'],
    ['paged GET /', '502, sent 0: sorry'],
    ['sole GET /', '200, sent 1: GET /'],
    ['sole PUT /close body', '502, sent 1'],
    ['sole GET /close', '502, sent 2'],
    ['sole GET /hang', '504, sent 1'],
    ['two PUT /close body', '502, sent 1'],
    ['two DELETE /close', '502, sent 1'],
    // nginx now counts both backends as failed.
    ['two GET /', '200, sent 1: GET /'],
    ['two POST /close body', '502, sent 1'],
    ['two PUT /hang body', '504, sent 1'],
    ['two GET /close', '502, sent 3'],
  ])
    t.equal(await send(line), expected, line)
}
