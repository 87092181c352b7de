// tier: rest

/** Where sites listen and which names they get, beside configurations as operators have them. */

import t from 'tap'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { SITE_LOGS_MAX } from '../../../src/nginx/site-logs.ts'
import { Neighbours } from '../../../src/sites/compiler/operator/neighbours.ts'
import { gatewayText, printGateway } from '../../../src/sites/compiler/output/gateway-config.ts'
import type { Gateway, HostFacts } from '../../../src/sites/compiler/site-renderer.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { SITE_RENDERER } from '../../../src/sites/site/render/gateway.ts'

t.setTimeout(120_000)

const OURS = 'include raft-compiled/sites*.conf;'
const SETTINGS = { http: 80, https: 443, address: null, roots: ['/srv'], cacheMb: 100 }
const HOST: HostFacts = {
  listeners: [],
  agentPorts: [8200, 8300],
  hasIpv6: true,
  ownAddresses: [],
  http2: 'server',
  hasHttp3: true,
  hasTraffic: true,
  pageKb: 4,
  capacity: { workers: 2, connections: 768, openFiles: 1_024, temporaryMb: 20_000 },
  roots: '/roots.pem',
  resolvers: ['10.0.0.53'],
  addresses: {},
  directories: {},
}

interface Case {
  readonly name?: string
  readonly site?: Site
  readonly host?: Partial<HostFacts>
  readonly settings?: Partial<Gateway['settings']>
  /** lines after those of the sites */
  readonly after?: string
  readonly top?: string
  readonly others?: readonly (readonly [string, Site])[]
  readonly earlier?: ReadonlyMap<string, Site>
}

function neighboursOf(http: string, top = ''): Neighbours {
  return new Neighbours(
    new HostNginx(`# configuration file /etc/nginx/nginx.conf:\nhttp { ${http} } ${top}`),
  )
}

function render(http: string, given: Case = {}) {
  const { name = 'shop.example', site = { pool: 'shop' }, after = '' } = given
  const renderSites = SITE_RENDERER.forGateway({
    settings: { ...SETTINGS, ...given.settings },
    host: { ...HOST, ...given.host },
    neighbours: neighboursOf(`${http}\n${OURS} ${after}`, given.top),
    paths: { files: '/files', cache: '/cache', http2: '/http2.conf', logs: '/logs' },
  })
  const { config, problems, findings } = renderSites({
    sites: new Map([[name, site], ...(given.others ?? [])]),
    refused: new Map(),
    earlier: given.earlier ?? new Map(),
  })
  const gateway = config && printGateway(config)
  const text = gateway ? `${gateway.nameSizes}${gatewayText(gateway, new Map())}` : ''
  const listens = [...new Set(text.match(/(?<=listen )[^;]+/g))].join(', ')
  const problem = problems.map(each => `${each.isServed ? 'partly' : 'left out'}: ${each.problem}`)
  return { text, listens, findings, problem: problem.join('\n') }
}

const server = (...listens: string[]) =>
  `server { ${listens.map(each => `listen ${each};`).join(' ')} }`
const plain = { site: { pool: 'shop', tls: 'off' } } as const
const open = (address: string, isOfNginx: boolean) => ({
  ...plain,
  host: { listeners: [{ address, port: 80, isOfNginx }] },
})

t.test('sockets', async t => {
  const cases: readonly (readonly [own: string, given: Case, listens: string, problem?: RegExp])[] =
    [
      ['', {}, '80, [::]:80, 443 ssl, [::]:443 ssl'],
      ['', { host: { hasIpv6: false, http2: 'socket' } }, '80, 443 ssl http2'],
      [server('443 ssl'), { host: { hasIpv6: false, http2: 'socket' } }, '80, 443 ssl'],
      [server('80 default_server proxy_protocol reuseport'), plain, '80'],
      [server('80', '10.0.0.1', '10.0.0.2:8080', 'unix:/a'), plain, '80, 10.0.0.1:80'],
      [server('10.0.0.1:80'), plain, '10.0.0.1:80'],
      [server('80', '[::]:80'), plain, '80, [::]:80'],
      [server('443 ssl'), {}, '80, [::]:80, 443 ssl'],
      [server('[::]:80'), plain, '[::]:80', /^partly: .* only for IPv6 .*add "listen 80;"/],
      [server('80'), open('::', true), '80, [::]:80'],
      [
        server('[::]:80'),
        { ...open('0.0.0.0', true), top: `stream { ${server('80')} }` },
        '[::]:80',
        /only for IPv6/,
      ],
      [
        server('[::]:80 ipv6only=off'),
        { ...plain, settings: { address: '10.0.0.1' } },
        '',
        /^left out: .*"ipv6only=off"/,
      ],
      [server('127.0.0.1:80'), open('0.0.0.0', true), '80, 127.0.0.1:80'],
      [server('localhost'), plain, '127.0.0.1:80', /^partly: .* only at 127.0.0.1/],
      [server('[::0]:80 ipv6only=off'), plain, '[::]:80'],
      [server('80'), { ...plain, settings: { address: '10.0.0.1' } }, '80'],
      ['', open('127.0.0.1', false), '', /^left out: another program listens on port 80/],
      ['', { ...open('127.0.0.1', false), settings: { address: '10.0.0.1' } }, '10.0.0.1:80'],
      ['', { top: `stream { ${server('443')} }` }, '', /^left out: .*nginx.conf:2 uses port 443/],
      ['', { top: `stream { ${server('440-450')} }` }, '', /^left out: .* uses port 443/],
      [server('8000-8002 ssl'), plain, '80, [::]:80'],
      [server('443 quic'), { top: `stream { ${server('80 udp')} }` }, render('').listens],
      [server('80 ssl', '[::]:80 ssl'), plain, '', /uses port 80 with TLS/],
      ['', { ...plain, after: server('80 default_server') }, '80'],
      ['', { ...plain, after: server('80', '[::]:80') }, '', /^left out: .*add "default_server"/],
    ]
  for (const [own, given, listens, problem = /^$/] of cases) {
    const result = render(own, given)
    t.equal(result.listens, listens, `${own} ${JSON.stringify(given)}`)
    t.match(result.problem, problem)
    t.notMatch(result.text, 'default_server')
  }
})

t.test('the line that keeps sites from IPv6 is a finding', async t => {
  t.strictSame(render(server('80', '[::]:80', '443 ssl')).findings, [
    {
      topic: 'listen',
      file: '/etc/nginx/nginx.conf',
      line: 1,
      problem: 'your servers have no IPv6 on port 443, so sites have none there either',
      remedy: 'add "listen [::]:443 ssl;" to each of your servers on that port',
    },
  ])
  t.strictSame(render(`${server('80')} # raft-nginx: intended`).findings, [])
  t.strictSame(render(server('80'), { host: { hasIpv6: false } }).findings, [])
  t.strictSame(render(server('443 ssl'), plain).findings, [])
})

t.test('sockets for HTTP/3', async t => {
  const site: Site = { pool: 'shop', http3: true }
  const stranger = { address: '0.0.0.0', port: 443, isUdp: true, isOfNginx: false } as const
  const cases: readonly (readonly [own: string, given: Case, options: string, problem?: RegExp])[] =
    [
      ['', {}, '443 quic reuseport, [::]:443 quic reuseport'],
      [server('443 quic'), {}, '443 quic reuseport'],
      [server('443 quic reuseport', '[::]:443 quic rcvbuf=1m'), {}, ''],
      [server('10.0.0.1:443 ssl'), { host: { hasIpv6: false } }, '10.0.0.1:443 quic reuseport'],
      ['', { host: { hasHttp3: false } }, '', /^partly: this nginx lacks HTTP\/3/],
      ['ssl_protocols TLSv1.2;', {}, '', /^partly: HTTP\/3 needs TLSv1.3/],
      ['', { host: { listeners: [stranger] } }, '', /^partly: .*UDP: another program/],
      ['', { top: `stream { ${server('443 udp')} }` }, '', /^partly: .*UDP: .* uses port 443/],
    ]
  for (const [own, given, options, problem] of cases) {
    const result = render(own, { site, ...given })
    const label = `${own} ${JSON.stringify(given)}`
    t.equal(result.text.match(/(?<=listen ).*reuseport/g)?.join(', ') ?? '', options, label)
    t.match(result.problem, problem ?? /^$/)
    t.equal(result.text.includes('Alt-Svc'), problem === undefined)
    t.equal(result.text.includes('quic'), problem === undefined)
  }
})

t.test("a further port in the operator's stream block", async t => {
  const site: Site = { pool: 'shop', ports: [8448, 8449] }
  const top = `stream { ${server('8448')} }`
  const { listens, problem } = render('', { site, top, host: { hasIpv6: false } })
  t.equal(listens, '80, 443 ssl, 8449 ssl')
  t.match(problem, /^partly: \S+ uses port 8448: give the site another port$/)
})

t.test('names', async t => {
  const cases = [
    ['Shop.Example;', 'shop.example', true],
    ['.shop.example;', 'shop.example', true],
    ['*.example;', '*.shop.example', true],
    ['*.example; # raft-nginx: intended', 'shop.example', false],
    ['shop.*;', 'shop.example', true],
    ['a.shop.example *.b.shop.example;', '*.shop.example', false],
    [String.raw`~^(?P<user>\w+)\.example$;`, 'shop.example', true],
    [String.raw`"~^app\d{2}\.shop\.example$";`, '*.shop.example', true],
    [String.raw`~^app\d\.other\.example$;`, '*.shop.example', false],
    [String.raw`"~^[a-z]{3}-\d+\.(shop|blog)\.example$";`, '*.wiki.example', false],
    [String.raw`~^pr-\d+\.\w+\.example$;`, '*.a.shop.example', false],
    [String.raw`~^(www\.)?blog\.example$;`, '*.shop.example', false],
    [String.raw`~^(?!.*shop)pr-\d+\..+$;`, '*.shop.example', false],
    ['_ ~^.*$;', 'shop.example', false],
  ] as const
  for (const [own, name, isTaken] of cases) {
    const { problem, findings } = render(`server { server_name ${own}\n}`, { name })
    t.notMatch(JSON.stringify(findings), 'takes requests', own)
    t.match(problem, isTaken ? /^left out: your own server in \S+:1 has the name/ : /^$/, own)
  }
  t.equal(render('server { listen 8080; server_name shop.example; }').problem, '')
})

t.test('a name that a stored site may take from an expression gets a warning', async t => {
  for (const [own, name] of [
    [String.raw`~\A[[:alpha:]]+\.example\z;`, 'shop.example'],
    [String.raw`"~^[a-z]{3}-\d+\.(shop|blog)\.example$";`, '*.shop.example'],
    [String.raw`~^pr-\d+\.\w+\.example$;`, '*.shop.example'],
    [String.raw`~^pr-\d+\.;`, '*.shop.example'],
  ] as const) {
    const given = { name, host: { hasIpv6: false } }
    const { problem, findings, text } = render(`server { server_name ${own}\n}`, given)
    t.equal(problem, '', own)
    t.match(text, `server_name ${name};`)
    t.match(findings, [{ line: 1, problem: `the site name ${name} takes requests from your ~` }])
    const intended = `server { server_name ${own} # raft-nginx: intended\n}`
    t.strictSame(render(intended, given).findings, [])
  }
})

t.test('the only server of a port that verifies clients gets a warning', async t => {
  const own = (lines: string) => `server { listen 443 ssl; ${lines} }`
  const warns = (http: string, site: Site = { pool: 'shop' }) =>
    render(http, { site }).findings.some(({ problem }) => problem.includes('421'))
  const verify = 'ssl_verify_client optional;'
  t.ok(warns(own(verify)))
  t.ok(warns(verify + own('')), 'inherited')
  t.notOk(warns(verify + own('ssl_verify_client off;')))
  t.notOk(warns(own(verify) + own('')), 'with two servers, nginx has done so before')
  t.notOk(warns(own(verify), { pool: 'shop', tls: 'off' }), 'no site is on that port')
  t.equal(render(own(verify)).problem, '', 'the site is served')
})

t.test("the operator's http block", async t => {
  const name = `${'a'.repeat(50)}.example`
  t.notMatch(render('').text, 'server_names_hash')
  t.match(render('', { name }).text, 'server_names_hash_bucket_size 512;')
  t.match(render('server_names_hash_bucket_size 64;', { name }).problem, /is too long for/)
  t.notMatch(render('server_names_hash_bucket_size 128;', { name }).text, 'server_names_hash')
  const lines = `add_header A 'x "y"' always; add_header B $mine; add_header C c;`
  const { text } = render(lines, { site: { pool: 'shop', headers: { c: 'own' } } })
  t.strictSame(text.match(/add_header.*/g), [
    'add_header c own always;',
    String.raw`add_header A "x \"y\"" always;`,
  ])
  const includes = 'include conf.d/*.conf; include /etc/nginx/sites-enabled/*; include last.conf;'
  t.equal(neighboursOf(includes).lastFolder, '/etc/nginx/sites-enabled')
})

t.test('behind forwarded ports, the redirect names a port only if the visitor has', async t => {
  const { text } = render('', { settings: { http: 8180, https: 8143 } })
  t.match(text, 'map $http_host $rn_https_port {\n    ~:[0-9]+$ :8143;\n}')
  t.match(text, 'return 308 https://$host$rn_https_port$request_uri;')
})

t.test('a gateway writes a limited number of access logs', async t => {
  const site: Site = { ...plain.site, accessLog: 'combined' }
  const others = Array.from({ length: SITE_LOGS_MAX }, (_, at) => [`a${at}.example`, site] as const)
  const { text, problem } = render('', { site, others })
  t.equal(text.match(/include \/logs\//g)?.length, SITE_LOGS_MAX)
  t.notMatch(text, '/logs/shop.example/')
  t.match(problem, /^partly: only 200 sites of a gateway can have an access log/)
})

t.test('the earlier version of a faulty site', async t => {
  const earlier = new Map<string, Site>([['shop.example', plain.site]])
  const top = `stream { ${server('443')} }`
  const kept = render('', { earlier, top })
  t.match(kept.problem, /^partly: the earlier version stays.*uses port 443/)
  t.equal(kept.listens, '80, [::]:80')
  t.equal(render('', { earlier }).problem, '')
  t.match(render('server { server_name shop.example; }', { earlier }).problem, /^left out/)
  t.equal(render('', { earlier, name: 'other.example' }).text.includes('shop.example'), false)
})
