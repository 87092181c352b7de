// tier: rest

/** What sites do about the lines of the operator's `http {}` and `stream {}`. */
import t from 'tap'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { parseDirectives } from '../../../src/nginx/config/syntax.ts'
import { Neighbours } from '../../../src/sites/compiler/operator/neighbours.ts'
import {
  definitionsOf,
  directive,
  statementsOf,
} from '../../../src/sites/compiler/output/directives.ts'
import { print } from '../../../src/sites/compiler/output/print.ts'
import { verbatim } from '../../../src/sites/compiler/output/values.ts'
import {
  guardedExpires,
  Inheritance,
  treatmentsOf,
} from '../../../src/sites/site/render/inherited/treatments.ts'
import { fixtureFiles } from '../compiler/render-fixture.ts'
import { INHERITABLE } from './inheritable.ts'

const to = ['10.0.0.8:80']
const FILES = { directory: '/var/www/a' }

/** The findings of a gateway with two such sites, one on each line. */
function findingsOf(nginx: string, site: object = { to }): string {
  const files = fixtureFiles({ nginx, sites: { 'a.example': site, 'b.example': site } })
  t.equal(files.get('problems'), '')
  return files.get('findings') ?? ''
}

t.test('every directive that a site can inherit has a treatment', async t => {
  for (const block of ['http', 'stream'] as const) {
    const lacking = INHERITABLE[block]
      .split(/\s+/)
      .filter(name => treatmentsOf(block, name).length === 0)
    t.strictSame(lacking, [], block)
  }
})

t.test('a line is named once, and only if it concerns a site', async t => {
  const guarded = { to, access: { deny: ['192.0.2.1'] } }
  const rows: readonly (readonly [lines: string, isNamed: boolean, site?: object])[] = [
    ['deny all;', true],
    ['deny 10.0.0.1; deny 10.0.0.2;', false],
    ['deny 10.0.0.1; deny 10.0.0.2;', true, guarded],
    ['auth_basic Staff;', true],
    ['auth_basic off;', false],
    ['auth_basic Staff; # raft-nginx: intended', false],
    ['auth_request /auth;', true],
    ['mirror /copy;', true],
    ['error_page 500 502 /50x.html;', true],
    ['error_page 403 https://example.com/;', false],
    ['expires 1y;', true],
    ['expires -1;', false],
    ['expires 1y;', false, FILES],
    ['add_header Cache-Control "public, max-age=600";', true],
    ['add_header Cache-Control "private, max-age=600";', false],
    ['add_header X-Frame-Options DENY;', false],
    ['add_header X-Id $request_id;', false],
    ['add_header X-Id $request_id;', true, { to, headers: { 'X-A': '1' } }],
    ['proxy_hide_header Set-Cookie;', true],
    ['proxy_hide_header X-Powered-By;', false],
    ['fastcgi_hide_header Set-Cookie;', false],
    ['autoindex on;', false],
    ['autoindex on;', true, FILES],
    ['ssi on;', true],
    ['ssl_verify_client on;', true],
    ['ssl_verify_client on;', false, { to, tls: 'off' }],
    ['set_real_ip_from 10.0.0.0/8; set_real_ip_from ::/0;', true],
    ['charset utf-8; sendfile on; gzip on; server_tokens off; proxy_cache off;', false],
  ]
  for (const [lines, isNamed, site] of rows) {
    const named = /^\S+operator\.conf:1: "\w+ [^\n]*; move it into your own server blocks$/
    t.match(findingsOf(lines, site), isNamed ? named : /^$/, lines)
  }
})

t.test('a reset is written only where the operator has another value', async t => {
  const basics = (nginx: string) =>
    fixtureFiles({ nginx, sites: { 'a.example': FILES } }).get('defaults/basics.conf')
  t.equal(basics('proxy_cache off; proxy_pass_request_body on;'), basics(''))
  t.match(basics('proxy_cache own;'), /^proxy_cache off;$/m, 'also for a login service')
  t.match(basics('ssl_stapling_file own.der;'), /^ssl_stapling off;$/m)
})

t.test('the stream block', async t => {
  const text = 'stream { proxy_ssl on; proxy_protocol off; proxy_responses 1; deny all; }'
  const neighbours = new Neighbours(new HostNginx(`# configuration file /n.conf:\n${text}\n`))
  const inheritance = new Inheritance('stream', neighbours.stream.ownBlock?.block ?? [])
  const namedFor = (site: object, ...names: string[]) => {
    const statements = ['proxy_pass', ...names].map(name => directive(name, verbatim('x')))
    return inheritance
      .findings(site, statements, neighbours)
      .map(({ problem }) => problem.split('"')[1])
  }
  t.equal(print(inheritance.resets), 'proxy_ssl off;\n')
  t.strictSame(namedFor({ tcp: 5432 }), ['deny all'])
  t.strictSame(namedFor({ udp: 514 }), ['proxy_responses 1', 'deny all'])
  t.strictSame(namedFor({ udp: 53 }, 'proxy_responses'), ['deny all'])
})

t.test('expires uses copies of the variables that it depends on', async t => {
  const rows: readonly (readonly [definitions: string, copies: string | null])[] = [
    ['map $arg_v $a { default 1h; }', 'map $arg_v $1 { default 1h; }'],
    [
      'map $uri $b { default x; } map $host:$b $a { default $b; }',
      'map $uri $2 { default x; } map $host:$2 $1 { default $2; }',
    ],
    ['geo $b { default 1; } map $b $a { 1 1h; }', 'geo $2 { default 1; } map $2 $1 { 1 1h; }'],
    ['map $uri $a { ~(?<age>.d) $age; }', 'map $uri $1 { ~(?<age>.d) $age; }'],
    ['js_set $b own.b; map $b $a { default 1h; }', null],
    ['map $a $b { default x; } map $b $a { default 1h; }', null],
  ]
  for (const [definitions, copies] of rows) {
    const lines = guardedExpires(parseDirectives(`${definitions} expires $a;`, 'a.conf')) ?? []
    const printed = print(statementsOf(definitionsOf(lines)).slice(0, -1))
    const short = printed.replace(/rn_expires_|"/g, '').replace(/\s+/g, ' ')
    t.equal(short.trim(), copies ?? '', definitions)
    t.equal(print(lines), `expires ${copies === null ? 'off' : '$rn_expires'};\n`)
  }
})

t.test('only lines that neither expose nor break a site are advisory', async t => {
  const isAdvisory = (name: string) =>
    treatmentsOf('http', name).some(each => each.kind === 'named' && each.isAdvisory)
  const names = ['expires', 'sub_filter', 'proxy_bind', 'add_header', 'autoindex', 'auth_request']
  t.strictSame(names.filter(isAdvisory), ['expires', 'sub_filter', 'proxy_bind'])
})
