// tier: rest

/** `site logs` and its route, over three members. by-path.process.ts has the causes with a real nginx. */
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { runProgram } from '../../../src/main/cli/program.ts'
import type { SendToAgent } from '../../../src/platform/agent-client.ts'
import { siteRequests } from '../../../src/sites/model/traffic/requests.ts'
import { RECENT_BYTES_MAX } from '../../../src/sites/traffic/requests/recent.ts'
import { bootstrap, create, send } from '../../access/tokens/acl-requests.ts'
import { run } from '../../cli/harness.ts'
import { serve } from '../../server/http/harness.ts'
import { A, B, catalogWith, FakeGateway, START } from './fixtures.ts'
import { type Fields, line, talliesOf } from './lines.ts'

t.setTimeout(300_000)

const SHOP = 'shop.example'
const REFUSED = { pool: SHOP, server: A, status: '502', upstreamStatus: '502' }
const SERVED = { pool: SHOP, server: B, upstreamStatus: '200', header: '0.003', connect: '0.001' }

/** node1 answers as this test's own second server does, and node2 lacks the route. */
async function fleet(t: Test) {
  const own = new FakeGateway()
  const other = new FakeGateway('node1')
  for (const gateway of [own, other]) gateway.catalog = catalogWith([SHOP, 'blog.example', 'next'])
  const second = await serve(t, { traffic: other, gather: { self: 'node1' } })
  const sendToAgent: SendToAgent = async ({ id }, { path }) => {
    if (id !== 'node1') return { status: 404, headers: {}, body: '' }
    return { ...(await send(second.tcp, null, { line: `GET ${path}` })), headers: {} }
  }
  const { tcp, http } = await serve(t, { traffic: own, sendToAgent })
  const command = ['-e', `127.0.0.1:${http.port}`, 'site', 'logs']
  const get = (query: string, token: string | null = null) =>
    send(tcp, token, { line: `GET /v1/traffic/requests${query}` })
  const ask = async (query: string, token?: string) =>
    siteRequests.parse(JSON.parse((await get(`?site=${SHOP}&${query}`, token)).body))
  const logs = (...args: string[]) => run([...command, ...args])
  return { own, other, tcp, command, get, ask, logs }
}

t.test('the requests of all members', async t => {
  const { own, other, tcp, get, ask, logs } = await fleet(t)
  own.log({ ...REFUSED, path: '/checkout;jsessionid=secret', request: `${SHOP} POST` })
  own.second++
  other.second++
  other.log({ ...SERVED, path: '/checkout', sent: '5', address: '2001:db8::1' })
  own.second++
  own.log(
    { ...SERVED, pool: 'next', path: '/\\x1B]0;title\\x07\\xE2\\x80\\xAE' },
    { path: '/login', status: '429', rule: 'limit', id: 'login' },
    { site: 'blog.example', path: '/draft', status: '500' },
  )

  await t.test('as a table, by any name of the site', async t => {
    t.strictSame(await logs(`WWW.${SHOP}`, '--status', 'errors'), {
      code: 0,
      stdout: [
        'time                  gateway  client       status  duration  backend       request         cause',
        '2027-01-15T08:30:35Z  node0    192.0.2.1    502     4 ms      127.0.0.1:81  POST /checkout  cannot connect: connection refused',
        '2027-01-15T08:30:36Z  node1    2001:db8::1  200     4 ms      127.0.0.1:82  GET /checkout   the backend broke off its response',
        '',
      ].join('\n'),
      stderr: 'missing: node2: it runs an older release: upgrade it\n',
    })
    const text = await logs(SHOP)
    const json = await logs(SHOP, '--json')
    t.match(text.stdout, 'GET /\\u001b]0;title\\u0007\\u202e\n')
    t.notMatch(text.stdout + json.stdout, /[^\P{C}\n]|secret/u)
    t.hasStrict(JSON.parse(json.stdout), { failingPaths: [{ path: '/checkout', errors: 2 }] })
  })

  await t.test('filters', async t => {
    const expected = {
      'status=5xx': [502],
      'status=4xx,502': [502, 429],
      'status=refused': [429],
      'path=/check': [502, 200],
      'client=2001:db8::1': [200],
      [`backend=${A}`]: [502],
      'gateway=node1': [200],
      'seconds=1&gateway=node0': [200, 429],
      'limit=1': [429],
      'limit=0': [],
    }
    for (const [query, statuses] of Object.entries(expected)) {
      const { requests } = await ask(query)
      t.strictSame(
        requests.map(({ status }) => status),
        statuses,
        query,
      )
    }
  })

  await t.test('mistakes', async t => {
    t.match(await logs(SHOP, '--status', '6xx'), { code: 2, stderr: 'classes such as 5xx' })
    t.match(await logs(SHOP, '--lines', '501'), { code: 2, stderr: 'up to 500' })
    t.match(await logs(SHOP, '--since', 'today'), { code: 2, stderr: 'such as 30s' })
    t.match(await logs(SHOP, '--gateway', 'nobody'), { code: 1, stderr: 'must name a member' })
    t.match(await logs('x.example'), { code: 1, stderr: /missing: node2.*no site x.example/s })
    t.match(await logs(SHOP, '--gateway', 'node2'), { code: 0, stderr: 'missing: node2' })
    t.match(await logs(SHOP, '--path', 'login'), { code: 2, stderr: 'must begin with /' })
    t.match(await logs(SHOP, '--path', '/login?next=/'), { code: 2, stderr: 'no query' })
    t.match(await logs(SHOP, '--client', '192.0.2.0/24'), { code: 2, stderr: 'one IP address' })
    t.match(await logs(SHOP, '--backend', 'app:80'), { code: 2, stderr: 'IP:PORT' })
    t.match(await logs(SHOP, '--status', '418'), { code: 0, stderr: 'no recent request' })
    t.match(await get(`?site=${SHOP}&status=5xx,`), { status: 400 })
  })

  await t.test("a site's token sees only that site, and only its own backends", async t => {
    const admin = (await bootstrap(tcp)).secret
    const tokenFor = async (scope: string) => (await create(tcp, admin, { allow: [scope] })).secret
    const token = await tokenFor(`site:${SHOP}`)
    t.strictSame(
      (await ask('', token)).requests.map(({ backend }) => backend),
      [A, B, null, null],
    )
    t.equal((await ask(`backend=${B}`, token)).requests.length, 1)
    for (const query of ['?site=blog.example', '/self?site=blog.example&scopes=site:*'])
      t.equal((await get(query, token)).status, 403, query)
    t.equal((await get(`?site=${SHOP}`, await tokenFor(`pool:${SHOP}`))).status, 403)
  })
})

t.test('filters take values as people write them', async t => {
  const { own, logs } = await fleet(t)
  own.log({ ...REFUSED, path: '/caf%C3%A9%20noir', address: '2001:db8::1' }, SERVED)
  for (const filter of [
    ['--path', '/café noir'],
    ['--client', '2001:0DB8:0::1'],
    ['--backend', ':81'],
    ['--status', '500, 502'],
  ]) {
    const { requests } = JSON.parse((await logs(`${SHOP}.`, '--json', ...filter)).stdout)
    t.match(requests, { length: 1, 0: { status: 502 } }, filter.join(' '))
  }
})

t.test('no ranking of paths has a session id, and sessions count together', async t => {
  const lines = ['a', 'b'].map(id => line({ site: SHOP, path: `/cart;jsessionid=${id}` }, START))
  const site = talliesOf(lines)[0]?.sites.get(SHOP)
  t.strictSame(site?.paths, [['/cart', 2]])
  t.strictSame(site?.outcomes.get('succeededGet')?.paths, [['/cart', 2]])
})

t.test('--follow prints each request once', async t => {
  const { own, other, command } = await fleet(t)
  own.log({ ...REFUSED, path: '/older' }, { ...REFUSED, path: '/old' })
  const interrupt = new AbortController()
  t.teardown(() => interrupt.abort())
  const printed = { stdout: '', stderr: '' }
  const streamOf = (name: keyof typeof printed) => ({
    write: (text: string | Uint8Array) => {
      printed[name] += text
    },
  })
  const io = { env: {}, stdin: process.stdin, interrupt: () => interrupt.signal }
  const running = runProgram(
    [...command, SHOP, '--status', '5xx', '--follow', '--json', '-n', '1'],
    { ...io, stdout: streamOf('stdout'), stderr: streamOf('stderr') },
    { version: '', startAgent: async () => {}, startRelay: async () => {} },
  )
  const isPrinted = (path: string) => until(path, () => printed.stdout.includes(`"${path}"`))
  await isPrinted('/old')
  other.log({ ...REFUSED, path: '/new' }, { ...REFUSED, path: '/new' }, SERVED)
  await isPrinted('/new')
  own.log({ ...REFUSED, path: '/newest' })
  await isPrinted('/newest')
  interrupt.abort()
  t.equal(await running, 0)
  const lines = printed.stdout.trimEnd().split('\n')
  t.strictSame(
    lines.map(line => JSON.parse(line).path),
    ['/old', '/new', '/new', '/newest'],
  )
  t.equal(printed.stderr.match(/missing: node2/g)?.length, 1)
})

t.test('the causes of refusals, and of lines without details', async t => {
  const { own, ask } = await fleet(t)
  const cases: [Fields, string][] = [
    [
      { status: '403', rule: 'deny', id: '192.0.2.0/24' },
      'the address is banned (rule deny 192.0.2.0/24)',
    ],
    [{ status: '429', rule: 'limit', id: `site:${SHOP}` }, 'over the rate limit (set in the site)'],
    [{ status: '503', rule: 'maintenance', id: '*' }, 'maintenance (rule maintenance *)'],
    [{ status: '401', rule: 'login' }, 'refused by a login rule'],
    [
      { status: '429', limitConn: 'REJECTED' },
      'over the connection limit of the client or the site',
    ],
    [
      { status: '503', limitConn: 'REJECTED2026-01-31' },
      "over the site's share of disk space for uploads",
    ],
    [{ status: '503', server: 'raft_no_server', upstreamStatus: '502' }, 'no healthy backend'],
    [{ ...REFUSED, status: '504', upstreamStatus: '504' }, 'timeout while connecting'],
    [{ ...SERVED, status: '009' }, "the backend's response is not HTTP"],
    [{ ...REFUSED, request: null }, 'no response from the backend'],
    [
      { ...REFUSED, status: '499', upstreamStatus: '-' },
      'the visitor left while waiting for the backend',
    ],
  ]
  for (const [fields] of cases) {
    own.second++
    own.log(fields)
  }
  t.strictSame(
    (await ask('')).requests.map(({ cause }) => cause),
    cases.map(([, cause]) => cause),
  )
})

t.test('a failed connection has the cause that a check found at its time', async t => {
  const { own, ask } = await fleet(t)
  const causes = async () => (await ask('')).requests.map(({ cause }) => cause)
  const failAfter = async (seconds: number, fields: Fields = {}) => {
    own.second += seconds
    own.log({ ...REFUSED, ...fields })
    return (await causes()).at(-1)
  }
  const refused = 'cannot connect: connection refused'
  t.equal(await failAfter(0), refused)
  for (const refusal of ['connection refused', 'no route to the host']) {
    own.refusal = refusal
    own.second += 2
    await own.probe()
  }
  t.equal(await failAfter(1), 'cannot connect: no route to the host')
  own.backendsAccept = true
  t.equal(await failAfter(60), 'TLS handshake failed, or the backend was restarting')
  t.equal((await causes())[0], refused, 'it stays after the backend is back')

  const stranger = { server: '192.0.2.7:80' }
  t.equal(await failAfter(1, stranger), 'cannot connect: refused or no route, or TLS failed')
  t.equal(
    own.monitor.backends.connectAt(stranger.server, 1000 * own.second),
    null,
    'no pool has it',
  )
  own.catalog = catalogWith([SHOP], { site: { hasTlsBackends: false } })
  t.equal(await failAfter(1, stranger), 'cannot connect: refused or no route')
  t.equal(await failAfter(1), 'cannot connect, although a health check passed at about that time')
  t.match(await failAfter(1, { server: 'unix:/run/php.sock' }), 'nothing listens on the socket')
})

t.test('memory is bounded, and errors stay longest', async t => {
  const gateway = new FakeGateway()
  const { recent } = gateway
  gateway.log({ ...REFUSED, path: '/checkout' }, { site: 'quiet.example' })
  let most = 0
  for (let round = 0; round < 60; round++) {
    const flood = Array.from({ length: 600 }, (_, at) => ({
      site: round % 2 === 0 ? SHOP : `${round}.example`,
      path: `/${'x'.repeat(127)}`,
      status: ['200', '302', '400', '404', '499'][at % 5] as string,
    }))
    gateway.log(...flood)
    most = Math.max(most, recent.bytes)
  }
  t.ok(most > RECENT_BYTES_MAX / 2 && most <= RECENT_BYTES_MAX, `${most} bytes`)
  t.equal(recent.of(SHOP, 1).filter(({ outcome }) => outcome === 'serverErrors').length, 1)
  t.equal(recent.of('quiet.example', 1).length, 1)
})
