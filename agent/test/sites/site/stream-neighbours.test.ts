// tier: rest

/** A change of one site never takes down another that works, and no TCP or UDP site loops. */
import t from 'tap'
import type { GuardContext, Observation } from '../../../src/sites/changes/guards/guard.ts'
import { siteBudget } from '../../../src/sites/model/gateways/capacity.ts'
import type { RuleView } from '../../../src/sites/model/rules/kind.ts'
import { SiteRequests } from '../../../src/sites/pools/site-requests.ts'
import { parseSpec, planSite } from '../../../src/sites/site/changes.ts'
import { streamLoopGuard } from '../../../src/sites/site/checks/streams.ts'
import { capacitySuspicions } from '../../../src/sites/traffic/health/capacity.ts'
import { fixtureFiles } from '../compiler/render-fixture.ts'

const to = ['10.0.0.8']
const host = { ownAddresses: ['10.0.0.1', 'fd00::1'] }
const SMALL_HOST = { workers: 1, connections: 768, openFiles: 10_000, temporaryMb: 20_000 }

function rulesOf(sites: Record<string, object>): RuleView {
  const changes = Object.entries(sites).flatMap(
    ([name, spec]) => planSite(name, parseSpec(spec), () => new Map()).changes,
  )
  const all = ({ name }: { name: string }) =>
    new Map(changes.filter(({ kind }) => kind === name).map(({ id, rule }) => [id, rule]))
  return { all } as RuleView
}

t.test('a working site stays as it is beside a new one', async t => {
  const works = { tcp: 7000, udp: 7000, to: ['10.0.0.8', '10.0.0.9'] }
  const listeners = [{ address: '127.0.0.53', port: 53, isUdp: true, isOfNginx: false }]
  const cases: readonly (readonly [what: string, spec: object, problem: RegExp])[] = [
    ['its TCP port', { tcp: 7000, to }, /TCP port 7000 is used by the site works/],
    ['its UDP port', { udp: 7000, to }, /UDP port 7000 is used by the site works/],
    ['its port for HTTP', { ports: [7000], to }, /TCP port 7000 is used by the site works/],
    ['the HTTP port', { tcp: 80, to }, /used by the HTTP sites/],
    ['the port of HTTP/3', { udp: 443, to }, /used by the HTTP sites/],
    ["the agent's port", { tcp: 8200, to }, /used by the agent/],
    ["the operator's port on one address", { tcp: 8080, to }, /used by the server in/],
    ["a program's port on one address", { udp: 53, to }, /another program, at 127.0.0.53/],
    ['its own port as backend', { tcp: 7001, to: ['10.0.0.1'] }, /connect to itself/],
    ['a name without an address', { tcp: 7001, to: ['none.invalid'] }, /^$/],
    ['its pool', { tcp: 7001, pool: 'works.example' }, /^$/],
    ['its port as backend', { tcp: 7001, to: [':7000'] }, /^$/],
  ]
  const filesOf = (spec: object) =>
    fixtureFiles({
      host: { ...host, listeners },
      nginx: 'server { listen 10.0.0.1:8080; }',
      served: { 'works.example': { tcp: 7000, udp: 7000 } },
      sites: { 'a.example': spec, 'works.example': works },
    })
  const usual = filesOf({ to }).get('streams/works.example.conf')
  t.match(usual, 'listen 7000 udp')
  for (const [what, spec, problem] of cases) {
    const files = filesOf(spec)
    t.equal(files.get('streams/works.example.conf'), usual, what)
    t.match(files.get('problems'), problem, what)
    t.notMatch(files.get('problems'), '# works.example', what)
  }
})

t.test('the files do not depend on which sites were served before', async t => {
  const sites = {
    'a.example': { tcp: 1, to },
    'b.example': { tcp: 2, to, tls: 'acme' },
    'c.example': { to },
  }
  const served = { 'b.example': { tcp: 2 } }
  t.strictSame([...fixtureFiles({ sites, served })], [...fixtureFiles({ sites })])
})

t.test('all TCP and UDP sites together leave connections for HTTP', async t => {
  const sites = { 'a.example': { tcp: 1, to }, 'b.example': { udp: 2, to } }
  const files = fixtureFiles({ sites, host: { capacity: SMALL_HOST } })
  for (const name of Object.keys(sites))
    t.match(files.get(`streams/${name}.conf`), 'limit_conn raft_stream_all 352;')
})

t.test("a TCP site on an HTTP site's pool does not change that pool's check", async t => {
  const rules = rulesOf({ 'shop.example': { pool: 'web' }, 'raw.example': { tcp: 1, pool: 'web' } })
  const check = { path: '/up', intervalMs: 1_000, timeoutMs: 1_000, fall: 1, rise: 1 }
  t.hasStrict(new SiteRequests(rules).checkOf('web', { check })?.request?.headers, {
    Host: 'shop.example',
  })
})

t.test('a site that is its own backend is left out', async t => {
  const problemOf = (backend: string, address: string | null = null) =>
    fixtureFiles({
      host,
      settings: { address },
      sites: { 'db.example': { tcp: 5432, to: [backend] } },
    }).get('problems')
  const loopback = ['localhost', '127.0.0.2:5432', '[::1]', '0.0.0.0', '[::]']
  for (const backend of [...loopback, '10.0.0.1', '[fd00:0::1]', '[::ffff:10.0.0.1]'])
    t.match(problemOf(backend), /left out.*would connect to itself/, backend)
  t.match(problemOf('10.0.0.1', '10.0.0.1'), /would connect to itself/)
  t.equal(problemOf('localhost', '10.0.0.1'), '', 'the application has the port on loopback')
  for (const backend of ['localhost:5433', '10.0.0.1:5433', '10.0.0.2'])
    t.equal(problemOf(backend), '', backend)
})

t.test('a loop through two sites loses only the backend that closes it', async t => {
  const a = { tcp: 1, to: ['10.0.0.1:2'] }
  const b = { tcp: 2, to: [':1', '10.0.0.8'] }
  const files = fixtureFiles({ host, sites: { 'a.example': a, 'b.example': b } })
  t.match(files.get('problems'), /^# b.example \(served\): .*:1 is the port of the site a.example/)
  t.strictSame(files.get('streams/b.example.conf')?.match(/server \d[^;]*/g), ['server 10.0.0.8:2'])
  const overUdp = { 'a.example': a, 'b.example': { udp: 2, to: [':1'] } }
  t.equal(fixtureFiles({ host, sites: overUdp }).get('problems'), '')
})

t.test('the leader sees loops through several gateways', async t => {
  const gateway = (name: string, address: string) =>
    [
      name,
      {
        obstacle: null,
        taken: [],
        address: null,
        network: name,
        addresses: [address, '172.17.0.1'],
      },
    ] as const
  const all = [gateway('outer', '10.0.0.1'), gateway('inner', '10.0.0.2')]
  const guard = streamLoopGuard({
    streamChances: async group =>
      new Map(all.filter(([name]) => name === (group ?? name))) as never,
  })
  const outer = { tcp: 1, group: 'outer', to: ['10.0.0.2:2'] }
  const inner = { tcp: 2, group: 'inner' }
  const cases: readonly (readonly [spec: object, warning: RegExp])[] = [
    [{ tcp: 2, to: ['10.0.0.2'] }, /10.0.0.2:2 is this site's own port/],
    [{ ...inner, to: ['10.0.0.1:1'] }, /port of the site outer.example/],
    [{ ...inner, to: ['10.0.0.1:2'] }, /^$/],
    [{ ...inner, to: ['172.17.0.1:1', ':1'] }, /^$/],
    [{ ...inner, to: ['10.0.0.8:1'] }, /^$/],
  ]
  for (const [spec, warning] of cases) {
    const rules = rulesOf({ 'outer.example': outer, 'new.example': spec })
    const change = { kind: 'pool', id: 'new.example', before: null, after: {} }
    const found = (await guard.check([change], {
      rules,
      before() {},
    } as GuardContext)) as Observation[]
    t.match(found.map(({ message }) => message).join(), warning, JSON.stringify(spec))
  }
})

t.test('a site that has used up its share is told the option that helps', async t => {
  const remedyOf = (settings: object): string | undefined => {
    const site = { isStream: true, pools: ['a'], settings }
    const pool = { backends: [{ address: '10.0.0.8:1' }], sites: ['a.example'] }
    const backends = [{ address: '10.0.0.8:1', total: 344, most: 344 }]
    const [suspicion] = capacitySuspicions(
      {
        catalog: { sites: new Map([['a.example', site]]), pools: new Map([['a', pool]]) },
        usage: { sockets: 0, descriptors: 0, abandoned: 0, backends },
        second: 0,
        unanswered: { of: () => ({ answeredAt: 0 }), abandonedSites: () => [] },
      } as never,
      siteBudget(SMALL_HOST, [{ pool: 'a' }]),
    )
    return suspicion?.fault && suspicion.remedy
  }
  t.match(remedyOf({ udp: 1 }), '--udp-responses 0')
  t.match(remedyOf({ tcp: 1 }), '--connections-per-client')
})
