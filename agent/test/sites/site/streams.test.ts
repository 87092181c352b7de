// tier: rest

/** Sites for TCP and UDP, without nginx. The fixture `tcp-and-udp` has their files. */
import t from 'tap'
import { withoutStreamLine, withStreamLine } from '../../../src/host/stream-line.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { findStreamModule, type StreamModule } from '../../../src/nginx/nginx-binary.ts'
import { streamPlaceOf } from '../../../src/nginx/sites-line.ts'
import type { GuardContext } from '../../../src/sites/changes/guards/guard.ts'
import { Neighbours } from '../../../src/sites/compiler/operator/neighbours.ts'
import {
  type StreamChances,
  streamChancesOf,
} from '../../../src/sites/compiler/operator/stream-ports.ts'
import { parseSpec, planSite } from '../../../src/sites/site/changes.ts'
import {
  STREAM_SWITCH_CHECK,
  streamPortGuard,
  UDP_SESSIONS_CHECK,
} from '../../../src/sites/site/checks/streams.ts'
import { PLACEHOLDER_SETTINGS } from '../../../src/sites/site/render/take-over.ts'
import { requiredSiteRights } from '../../../src/sites/site/rights.ts'
import { fixtureFiles } from '../compiler/render-fixture.ts'
import { afterFlags } from './flags.ts'

const DEBIAN = 'include /etc/nginx/modules-enabled/*.conf;\nevents {}\nhttp {}\n'
const NGINX_ORG = 'load_module modules/ngx_http_js_module.so;\n\nevents {\n}\nhttp {}\n'
const to = ['10.0.0.8']

function plan(spec: object) {
  return planSite('db.example', parseSpec(spec), () => new Map())
}

function chancesOf(main: string, streamModule: StreamModule = {}): StreamChances {
  const neighbours = new Neighbours(
    new HostNginx(`# configuration file /etc/nginx/nginx.conf:\n${main}`),
  )
  const host = { listeners: [], agentPorts: [], streamModule }
  return streamChancesOf({ settings: PLACEHOLDER_SETTINGS, neighbours, host }, 'one host')
}

async function refusalsOf(answers: Record<string, StreamChances>): Promise<string[]> {
  const guard = streamPortGuard({ streamChances: async () => new Map(Object.entries(answers)) })
  const change = {
    kind: 'site',
    id: 'db.example',
    before: null,
    after: plan({ tcp: 5432, to }).site,
  }
  const found = await guard.check([change], {
    isRestoring: false,
    wants: () => true,
  } as unknown as GuardContext)
  return (found as { message: string }[]).map(({ message }) => message)
}

t.test('each mistake gets one error', async t => {
  const cases: readonly (readonly [spec: object, error: RegExp])[] = [
    [{ tcp: 1, to, bodySize: '1m' }, /^bodySize: is only for HTTP[^;]*$/],
    [{ tcp: 1, to, access: { passwords: { ann: 'x' } } }, /^access.passwords: is only for HTTP/],
    [{ udp: 1, to, paths: [{ path: '/a', to }] }, /^paths: is only for HTTP/],
    [{ tcp: 1, to: ['https://db.internal'] }, /^to.0: a URL is only for HTTP/],
    [{ tcp: 1 }, /needs backends or a pool$/],
    [{ tcp: 1, to, balance: 'sticky' }, /^balance: must be round-robin, least-conn or ip/],
    [{ udp: 1, to, tls: 'internal' }, /^tls: needs a TCP port/],
    [{ udp: 1, to: ['unix:/run/a.sock'] }, /^to.0: must be HOST:PORT/],
    [{ to, proxyProtocol: true }, /^proxyProtocol: is only for a site with tcp/],
    [{ tcp: 1, to, proxyProtocol: true, check: '/health' }, /^check: cannot be a path/],
    [{ to, check: 'udp' }, /^check: can be udp only/],
    [{ tcp: 1, to, udpResponses: 0 }, /^udpResponses: needs a UDP port/],
    [{ udp: 1, to, udpResponses: 101 }, /^udpResponses: must be a number from 0 to 100, or any/],
    [{ tcp: 1, to, check: false, checkPort: 2 }, /^checkPort: has no effect without a health/],
    [{ tcp: 1, to, timeout: '0s' }, /^timeout: must be at least 1s: 0 does not mean/],
  ]
  for (const [spec, message] of cases) t.throws(() => plan(spec), { message }, JSON.stringify(spec))
})

t.test('TLS is off unless it is asked for', async t => {
  t.equal(plan({ tcp: 1, to }).site?.tls, 'off')
  for (const word of ['auto', 'on'])
    t.strictSame(afterFlags({ to }, ['--tls', word, '--tcp', '1']), { to, tcp: 1, tls: 'auto' })
})

t.test("the check and the backends' port follow the site's port", async t => {
  const poolOf = (spec: object) => plan(spec).pools.get('db.example')
  t.hasStrict(poolOf({ udp: 53, to }), {
    check: { path: 'udp' },
    servers: [{ address: '10.0.0.8:53' }],
  })
  t.equal(poolOf({ udp: 53, tcp: 53, to })?.check?.path, 'tcp')
})

t.test('a site with ACME answers challenges on the port of HTTP', async t => {
  const files = fixtureFiles({ sites: { 'db.example': { tcp: 6380, to, tls: 'acme' } } })
  t.match(files.get('sites/db.example.conf'), /listen 80;[^}]*server_name db.example;/)
  t.notMatch(files.get('sites/db.example.conf'), /443|proxy_pass/)
})

t.test('how UDP sessions end, and which backend they get', async t => {
  const SESSION_LINE = /(?<=^ +)(?:hash|least_conn|proxy_responses|proxy_timeout)[^;]*/gm
  const hash = 'hash $rn_session consistent'
  const cases: readonly (readonly [spec: object, lines: string[]])[] = [
    [{}, [hash, 'proxy_timeout 30s']],
    [{ to }, ['proxy_timeout 30s']],
    [{ to: ['10.0.0.8*900', '10.0.0.9'] }, ['hash $rn_session', 'proxy_timeout 30s']],
    [{ balance: 'round-robin' }, ['proxy_timeout 30s']],
    [{ balance: 'least-conn' }, ['least_conn', 'proxy_timeout 30s']],
    [{ balance: 'ip' }, ['hash $remote_addr consistent', 'proxy_timeout 30s']],
    [{ udpResponses: 0 }, ['proxy_responses 0', 'proxy_timeout 30s']],
    [{ udp: 53 }, ['proxy_responses 1', 'proxy_timeout 5s']],
    [{ udp: 53, udpResponses: 'any' }, [hash, 'proxy_timeout 30s']],
  ]
  for (const [spec, lines] of cases) {
    const site = { udp: 9987, to: ['10.0.0.8', '10.0.0.9'], ...spec }
    const text = fixtureFiles({ sites: { 'a.example': site } }).get('streams/a.example.conf')
    t.strictSame(text?.match(SESSION_LINE), lines, JSON.stringify(spec))
  }
})

t.test('a new UDP site is told about its sessions', async t => {
  const cases: readonly (readonly [spec: object, advice: RegExp])[] = [
    [{ udp: 514 }, /syslog.*--udp-responses 0$/],
    [{ udp: 8125 }, /StatsD.*--udp-responses 0$/],
    [{ udp: 123 }, /NTP.*--udp-responses 1$/],
    [{ udp: 7000, to: ['10.0.0.8:53*2'] }, /DNS.*--udp-responses 1$/],
    [{ udp: 9987 }, /each reload.*new source port/],
    [{ udp: 53 }, /^$/],
    [{ udp: 514, udpResponses: 'any' }, /^$/],
    [{ tcp: 514 }, /^$/],
    [{ udp: 53, udpResponses: 0 }, /DNS.*clients get none.*--udp-responses 1$/],
    [{ udp: 7000, to: ['10.0.0.8:123'], udpResponses: 0 }, /NTP.*clients get none/],
    [{ udp: 53, udpResponses: 2 }, /DNS.*never come.*--udp-responses 1$/],
    [{ udp: 514, udpResponses: 1 }, /syslog.*never come.*--udp-responses 0$/],
    [{ udp: 514, udpResponses: 0 }, /^$/],
    [{ udp: 123, udpResponses: 1 }, /^$/],
    [{ udp: 9987, udpResponses: 0 }, /^$/],
  ]
  for (const [spec, advice] of cases) {
    const remarks = [...UDP_SESSIONS_CHECK.check({ spec } as never, {} as never)]
    t.match(remarks.map(({ message, remedy }) => `${message} ${remedy}`).join(), advice)
  }
})

t.test('only an administrator moves a port to other gateways', async t => {
  const movesOf = (before: object, after: object) =>
    requiredSiteRights(after, before).filter(
      ({ what, scope }) => !scope && what.includes('other gateways'),
    )
  const inner = { tcp: 5432, group: 'inner' }
  t.equal(movesOf(inner, { tcp: 5432 }).length, 1)
  t.equal(movesOf(inner, { ...inner, group: 'public' }).length, 1)
  t.strictSame(movesOf(inner, { ...inner, timeout: '5m' }), [])
  t.strictSame(movesOf({ group: 'inner' }, {}), [], 'an HTTP site')
})

t.test('a change between HTTP and TCP is reported', async t => {
  const remarksOf = (before: object | undefined, stored: object) =>
    Array.from(
      STREAM_SWITCH_CHECK.check(
        { name: 'db.example', stored } as never,
        { before: () => before } as never,
      ),
      ({ message }) => message,
    )
  const stream = { tcp: 1, tls: 'off' }
  t.match(remarksOf({}, stream), [/stops serving HTTP/])
  t.match(remarksOf(stream, { tls: 'off' }), [/no HTTPS/])
  for (const [before, after] of [
    [undefined, stream],
    [stream, stream],
    [stream, {}],
  ] as const)
    t.strictSame(remarksOf(before, after), [])
})

t.test('the gateways refuse a port that they cannot open', async t => {
  const free = chancesOf(DEBIAN)
  t.strictSame(await refusalsOf({ gw1: free, gw2: { ...free, network: 'other' } }), [])
  t.match(await refusalsOf({ gw1: free, gw2: free }), [/^on gw1, gw2: these gateways share a host/])
  t.match(await refusalsOf({ gw1: chancesOf(DEBIAN, null) }), [
    /install the package libnginx-mod-stream/,
  ])
  t.match(await refusalsOf({ gw1: chancesOf(NGINX_ORG) }), [/before the events block/])
  t.match(await refusalsOf({ gw1: chancesOf(`${DEBIAN}stream {}`) }), [/end of the stream block/])
})

t.test("nginx.org's layout has the module built in, and gets a line", async t => {
  t.strictSame(findStreamModule('/usr/sbin/nginx', '--with-stream --with-stream_ssl_module'), {})
  const edited = withStreamLine(NGINX_ORG)
  t.match(
    edited,
    /js_module.so;\n\ninclude raft-compiled\/stream-block\*.conf; # raft-nginx\nevents/,
  )
  t.equal(chancesOf(edited).obstacle, null)
  t.equal(withStreamLine(edited), edited)
  t.equal(withoutStreamLine(edited), NGINX_ORG)
})

t.test('a folder of modules is of no use before a load_module line', async t => {
  const folderOf = (main: string) =>
    streamPlaceOf(new Map([['/etc/nginx/nginx.conf', main]])).folder
  t.equal(folderOf(DEBIAN), '/etc/nginx/modules-enabled')
  t.equal(folderOf(DEBIAN.replace('events', 'load_module a.so; events')), undefined)
  t.equal(folderOf('include /usr/share/nginx/modules/*.conf; events {}'), undefined)
})
