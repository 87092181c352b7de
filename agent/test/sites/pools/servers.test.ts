// tier: rest

/** Addresses, SRV records and lifetimes. njs/test/pools/applications.process.ts has what nginx does with them. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { asLogIndex } from '../../../src/raft/types.ts'
import { refuseOwnSockets } from '../../../src/sites/changes/plan/guarded-backends.ts'
import { BACKEND_ADDRESS } from '../../../src/sites/pools/addresses.ts'
import { backendGroups, isDeclining } from '../../../src/sites/pools/backends.ts'
import { resolveSrvTargets } from '../../../src/sites/pools/host-names.ts'
import { POOL, REGISTERED } from '../../../src/sites/pools/kinds.ts'
import { Registry, type RegistryOptions } from '../../../src/sites/pools/registry.ts'
import { poolSchema } from '../../../src/sites/pools/schema.ts'
import { run } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'
import { NameServer, type Srv } from './name-server.ts'

t.test('addresses', async t => {
  for (const good of ['unix:/run/App-1.sock', 'srv:_http._tcp.shop.internal', 'srv:80', 'unix:80'])
    t.equal(BACKEND_ADDRESS.parse(good), good)
  for (const [bad, why] of [
    ['unix:app.sock', 'absolute path'],
    ['unix:/a/../b', 'no ..'],
    ['unix:/a;b', 'letters'],
    [`unix:/${'a'.repeat(107)}`, '107 bytes'],
    ['unix:/run/raft-nginx-fill/x', 'raft-nginx itself'],
    ['unix:/srv/node0/agent.sock.relay', 'raft-nginx itself'],
    ['srv:shop:80', 'srv:NAME'],
  ] as const)
    t.match(BACKEND_ADDRESS.safeParse(bad).error?.message, why, bad)
  const named = [{ kind: POOL, id: 'shop', backend: 'unix:/srv/a.comp' }]
  await t.rejects(refuseOwnSockets(named, ['/srv/a']), /raft-nginx itself/, 'whatever its name')
})

t.test('SRV records give port, weight and priority', async t => {
  const addressesOf = async (server: string): Promise<string[]> => {
    const code = /^(enotfound|eai_again)/.exec(server)?.[1]?.toUpperCase()
    if (code) throw Object.assign(new Error(code), { code })
    return [server.replace(/^h(\d)\.test\./, '10.0.0.$1')]
  }
  const server = await NameServer.start(t)
  const resolve = async (...records: Srv[]) => {
    server.records.set('_http._tcp.shop.test', records)
    return resolveSrvTargets(await server.dns.services('_http._tcp.shop.test'), addressesOf)
  }
  const records = await resolve(
    [20, 0, 82, 'h3.test'],
    [10, 60_000, 80, 'h1.test'],
    [10, 0, 81, 'h2.test'],
    [5, 1, 80, 'enotfound.test'],
  )
  t.strictSame(records, {
    '10.0.0.1:80': { weight: 1000, priority: 0 },
    '10.0.0.2:81': { weight: 1, priority: 0 },
    '10.0.0.3:82': { weight: 1, priority: 10 },
  })
  t.strictSame(await resolve([0, 0, 0, '.']), {}, 'no such service')
  await t.rejects(
    resolve([1, 1, 80, 'h1.test'], [1, 1, 80, 'eai_again.test']),
    { code: 'EAI_AGAIN' },
    'keeps the old',
  )
  const servers = [{ address: '10.0.0.9:80', backup: true }, { address: 'srv:shop.test' }]
  const pool = poolSchema.parse({ servers, check: { path: '/' } })
  const groups = (...failing: string[]): string[] => {
    const all = [...Object.keys(records), '10.0.0.9:80']
    const verdicts = all.map(one => [
      one,
      { healthy: !failing.includes(one), since: '', detail: '' },
    ])
    return backendGroups(pool, {
      checker: '',
      servers: Object.fromEntries(verdicts),
      names: { 'srv:shop.test': Object.keys(records) },
      services: { 'srv:shop.test': records },
    }).map(group => group.map(({ address }) => address.charAt(7)).join(''))
  }
  t.strictSame(groups(), ['12', '3', '9'])
  t.strictSame(groups('10.0.0.1:80', '10.0.0.2:81'), ['3', '9'])
})

t.test(
  'a TCP site refuses clients if no backend is healthy and one responds with an error',
  async t => {
    const addresses = ['10.0.0.1:5432', '10.0.0.2:5432']
    const pool = poolSchema.parse({
      servers: addresses.map(address => ({ address })),
      check: { path: '/primary' },
    })
    for (const [details, expected] of [
      [['status 200', 'status 503'], false],
      [['status 503', 'status 503'], true],
      [['connection refused', 'status 503'], true],
      [['status 503'], true],
      [['connection refused', 'no response in 2000 ms'], false],
      [[], false],
    ] as const) {
      const verdicts = details.map((detail, at) => [
        addresses[at],
        { healthy: detail === 'status 200', since: '', detail },
      ])
      const health = { checker: '', names: {}, servers: Object.fromEntries(verdicts) }
      t.equal(isDeclining(pool, health), expected, details.join())
    }
  },
)

t.test('a lifetime passes only under one running leader', async t => {
  const rule = { servers: [{ address: 'a:80', weight: 1, state: 'up', ttlMs: 2000 }] }
  const status = { role: 'leader', term: 1, ready: true }
  let tick = () => {}
  let removals = 0
  const stored = (kind: unknown) => new Map(kind === REGISTERED ? [['p', { rule, index: 1 }]] : [])
  const registry = new Registry({
    book: {
      all: () => new Map([['p', rule]]),
      current: async () => ({ stored }),
      write: async () => ({ kind: `${++removals}` }),
    },
    node: { status: () => status },
    clock: { every: (_: number, each: () => void) => (tick = each) },
  } as unknown as RegistryOptions)
  registry.start()
  const removalsAfter = async (seconds: number): Promise<number> => {
    for (let at = 0; at < seconds * 4; at++) await nextTurn(tick())
    return removals
  }
  t.equal(await removalsAfter(6), 0, 'a new leader gives more time')
  registry.renew('p', 'a:80')
  t.equal(await removalsAfter(1.5), 0)
  status.role = 'follower'
  t.equal(await removalsAfter(60), 0, 'without a quorum')
  Object.assign(status, { role: 'leader', term: 2 })
  t.equal(await removalsAfter(6), 0)
  t.ok((await removalsAfter(2)) > 0)
})

t.test('registering with a token for one pool', async t => {
  const { base, core } = await realAgent(t)
  const cli = (line: string, env = {}) => run(['-e', base, ...line.split(' ')], { env })
  const { secret } = JSON.parse((await cli('acl add --name app --allow pool:jobs --json')).stdout)
  const asApp = (line: string) => cli(line, { RAFT_NGINX_TOKEN: secret })
  // The cluster appends entries of other kinds by itself.
  const commands = async () =>
    (await core.log.read(asLogIndex(1), core.node.status().lastIndex, 1e6))
      .filter(({ kind }) => kind === 'command')
      .map(({ payload }) => Buffer.from(payload).toString())
  const register = 'pool register jobs 192.0.2.8:80 --ttl 1h --once'
  t.match(await asApp(register), { code: 0, stdout: 'registered 192.0.2.8:80 in pool jobs' })
  t.match(await cli('pool set jobs 192.0.2.9:80 --balance sticky'), { code: 0 })
  t.match(await asApp('pool drain jobs 192.0.2.8:80 --yes --preview'), {
    stdout: '1 of 2 backends',
  })
  t.match(await cli('pool set jobs --empty'), { code: 0 })
  t.match(await asApp('pool drain jobs 192.0.2.8:80 --yes --wait'), {
    code: 0,
    stdout: 'no gateway has',
  })
  const before = await commands()
  t.match(before.at(-1), '"state":"drain"')
  t.match(await asApp(register), { code: 0 })
  t.strictSame(await commands(), before, 'a renewal writes nothing')
  t.match((await asApp('pool list jobs')).stdout, /sticky.*192.0.2.8:80 +1 +drain, registered/s)
  for (const [line, lack] of [
    ['pool register bank 192.0.2.8:80 --once', 'pool:bank'],
    ['pool register jobs unix:/run/app.sock --once', 'the role admin'],
    ['pool add jobs srv:shop.test', 'the role admin'],
  ] as const)
    t.match(await asApp(line), { code: 1, stderr: `lacks ${lack}` }, line)
})
