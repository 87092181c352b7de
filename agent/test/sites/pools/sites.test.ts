// tier: rest

/** What a generation learns from the locations with a pool. */

import { readFileSync } from 'node:fs'
import t from 'tap'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { surroundingsOf } from '../../../src/sites/compiler/operator/surroundings.ts'
import { RuleFiles } from '../../../src/sites/compiler/rules/rule-files.ts'
import { poolFindings } from '../../../src/sites/pools/findings.ts'
import { backendBlocks, canShareConnections } from '../../../src/sites/pools/native-backends.ts'

const SNIPPETS = new URL('../../../../nginx/snippets/raft-nginx/', import.meta.url)
const POOL = 'include snippets/raft-nginx/pool.conf;'

function dumpOf(http: string): string {
  const files = {
    'nginx.conf': `http { map $a $early { } include snippets/raft-nginx/rules-http.conf;\n${http} }`,
    'snippets/raft-nginx/rules-http.conf': 'js_var $raft_rule;',
    'snippets/raft-nginx/pool-choice.conf': 'error_page 502 504 = @raft_pool_failed;',
    'snippets/raft-nginx/pool.conf': readFileSync(new URL('pool.conf', SNIPPETS), 'utf8'),
  }
  return Object.entries(files)
    .map(([path, text]) => `# configuration file /n/${path}:\n${text}\n`)
    .join('')
}

const nginxOf = (http: string): HostNginx => new HostNginx(dumpOf(http))

t.test('the lines that pool.conf hides', async t => {
  const set = (value: string): string => `proxy_set_header X-User ${value};`
  const plain = `location / { ${POOL} }`
  const own = `location /own { ${POOL} ${set('b')} }`
  for (const [http, values] of [
    [`server { ${plain} }`, undefined],
    [`server { proxy_set_header Host a; ${plain} }`, undefined],
    [`server { ${set('a')} ${own} }`, undefined],
    [
      `${set('$remote_user')} server { server_name .A b; listen [::]:443 ssl; ${plain} }`,
      { 'a:443': '$remote_user' },
    ],
    [
      `server { ${set('a')} ${plain} } server { listen 81; ${plain} } server { listen 82; ${own} }`,
      { ':80': 'a', ':81': null, ':82': '' },
    ],
    [`server { ${set('a')} location /a { ${set('b')} ${plain} } }`, { ':80': 'b' }],
    [`server { ${set('a')} ${plain} ${own} }`, { ':80': '' }],
    [`server { ${set('$late')} ${plain} } map $a $late { }`, { ':80': '$late' }],
    [`server { ${set('$early')} ${plain} }`, { ':80': '' }],
    [`server { ${set('$1')} ${plain} }`, { ':80': '' }],
    [`server { location /a { ${set('b')} ${plain} } ${plain} }`, undefined],
  ] as const) {
    t.strictSame(surroundingsOf(nginxOf(http)).poolHeaders?.values['X-User'], values, http)
  }
})

t.test('what rules check names', async t => {
  const own = (lines: string): string => `location / { set $raft_pool a; ${lines} }`
  const https = 'proxy_pass https://$raft_pool_pass;'
  for (const [lines, problem] of [
    [`proxy_set_header X-User a; location / { ${POOL} }`, ''],
    [`proxy_set_header X-User $early; location / { ${POOL} }`, 'gets no such header'],
    [`proxy_set_header Range ""; location / { ${POOL} }`, "gets the client's"],
    [`proxy_set_header Host $host; location / { ${POOL} }`, ''],
    [`proxy_set_header X-Forwarded-For $http_x_real_ip; location / { ${POOL} }`, 'its own value'],
    [`error_page 404 /a; location / { ${POOL} }`, ''],
    [`error_page 404 /a; proxy_intercept_errors on; location / { ${POOL} }`, 'not inherit'],
    [`error_page 401 = @in; location / { auth_request /a; ${POOL} }`, 'not inherit'],
    [`error_page 401 = @in; location / { auth_request /a; ${POOL} error_page 401 = @in; }`, ''],
    [own(https), 'has no server name'],
    [own(`proxy_ssl_server_name on; ${https}`), 'has no server name'],
    [own(`proxy_ssl_name a; ${https}`), 'has no server name'],
    [`proxy_ssl_name a; ${own(`proxy_ssl_server_name on; ${https}`)}`, ''],
    [own('proxy_pass http://$raft_pool_pass/v2/;'), 'replaces the whole target'],
    [own('proxy_pass http://$raft_pool_pass$request_uri;'), 'twice'],
  ] as const) {
    const found = poolFindings(new HostNginx(dumpOf(`server { ${lines} }`)))
    t.match(found, { length: problem ? 1 : 0, ...(problem && { 0: { line: 2, problem } }) }, lines)
  }
})

t.test('a saved dump shows whether a compiler has repeated the lines', async t => {
  const dump = dumpOf(`server { proxy_set_header X-User ""; location / { ${POOL} } }`)
  const compiled = (name: string): string =>
    `${dump}# configuration file /n/raft-compiled/pool-headers.conf:\nproxy_set_header ${name} $rn_v1;\n`
  const found = (text: string) => poolFindings(new HostNginx(text, { isFinal: true }))
  t.match(found(dump), { length: 1, 0: { line: 2, problem: 'the compiler has not copied it' } })
  t.equal(found(compiled('X-Other')).length, 1)
  t.strictSame(found(compiled('x-user')), [])
})

t.test('a change of the repeated lines is active only after a reload', async t => {
  const keyOf = (lines: string): string | undefined => {
    const surroundings = surroundingsOf(nginxOf(`server { ${lines} location / { ${POOL} } }`))
    return new RuleFiles(RULE_KINDS).render({ index: 1, agentSocket: null, surroundings }).reloadKey
  }
  t.equal(keyOf(''), undefined)
  t.not(keyOf('proxy_set_header X-User a;'), keyOf('proxy_set_header X-User b;'))
})

t.test('captures of a rewrite in a header allow no expression for Host', async t => {
  const location = (lines: string): string =>
    `server { location / { ${POOL} rewrite /(.*) /$1 break; ${lines} } }`
  t.notOk(surroundingsOf(nginxOf(location(''))).poolsNeedCaptures)
  t.ok(surroundingsOf(nginxOf(location('proxy_set_header X-Id $1;'))).poolsNeedCaptures)
})

t.test('which locations share connections', async t => {
  const location = (pool: string, lines = '', pass = 'proxy_pass https'): string =>
    `location / { set $raft_pool ${pool}; ${lines} ${pass}://$raft_pool_pass; }`
  const usesOf = (lines: string) => surroundingsOf(nginxOf(`server { ${lines} }`)).poolUses
  const verify = 'proxy_ssl_verify on;'
  for (const [lines, shares] of [
    [location('a', verify) + location('b'), true],
    [verify + location('a', verify) + location('a'), true],
    [`server_name a.example; ${location('a', 'proxy_ssl_name $host;')}`, true],
    [location('$host', 'proxy_ssl_name $host;'), true],
    [location('a', verify) + location('a'), false],
    [location('a', verify) + location('$arg_pool'), false],
    [location('a') + location('a', '', 'proxy_pass http'), false],
    [location('a', '', 'grpc_pass grpc') + location('a', '', 'proxy_pass http'), false],
    [`server_name *.example; ${location('a', 'proxy_ssl_name $host;')}`, false],
    [location('a', '', 'proxy_pass $scheme'), false],
  ] as const) {
    t.equal(canShareConnections('a', usesOf(lines)), shares, lines)
  }
  const row = { servers: ['10.0.0.1:443'], weights: [1], total: 1, stride: 1 }
  const blocksOf = (lines: string): number =>
    backendBlocks(
      [
        ['a', row],
        ['b', row],
      ],
      usesOf(lines),
    ).blocks.size
  t.equal(blocksOf(location('$host', '', 'proxy_pass http')), 1)
  t.equal(blocksOf(location('$host')), 2, 'pools with TLS share no block')
})
