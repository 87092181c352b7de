// tier: rest

/** What the compiler reads from the output of `nginx -T`. */

import t from 'tap'
import { expandIncludes, filesOfDump } from '../../../src/nginx/config/dump.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { flatten } from '../../../src/nginx/config/syntax.ts'
import {
  PLAIN_SURROUNDINGS,
  surroundingsOf,
} from '../../../src/sites/compiler/operator/surroundings.ts'

function dumpOf(files: Readonly<Record<string, string>>): string {
  const part = ([path, text]: [string, string]) => `# configuration file ${path}:\n${text}\n`
  return Object.entries(files).map(part).join('')
}

const around = (http: string) =>
  surroundingsOf(
    new HostNginx(
      dumpOf({
        '/n/nginx.conf': `http { include raft-compiled/http*.conf; ${http} }`,
        '/n/raft-compiled/http.conf': 'open_file_cache max=1;',
        '/n/rules': 'if (-f $raft_marker) { } set $raft_headers $raft_do_all$raft_cell;',
      }),
    ),
  )

t.test('includes are expanded in place', async t => {
  const dump = dumpOf({
    '/n/nginx.conf': 'a; http { include sites/*.conf; include none*; b; } include /n/../x/[!a]?;',
    '/n/sites/1.conf': 'c; include ./sites/1.conf;',
    '/n/sites/2.conf': 'd { include part; include part; }',
    '/n/sites/deeper/3.conf': 'never;',
    '/n/sites/4-conf': 'never;',
    '/n/part': 'e;',
    '/x/ab': 'never;',
    '/x/bb': 'f;',
  })
  const directives = flatten(expandIncludes(filesOfDump(`nginx: the syntax is ok\n${dump}`)))
  t.equal(directives.map(({ name }) => name).join(' '), 'a http c d e e b f')
  t.match(expandIncludes(filesOfDump(dump)).at(-1), { file: '/x/bb' })
})

t.test('generations and servers without rules do not count', async t => {
  const other = 'server { add_header A 1; open_file_cache max=1; location ~ (.) { root $1; } }'
  t.strictSame(around(`add_header B 1; server { include rules; } ${other}`), PLAIN_SURROUNDINGS)
})

t.test('servers with add_header lines are named as $server_name has them', async t => {
  const server = (names: string) =>
    `server { ${names} include rules; location / { add_header A 1; } }`
  const names = (...lines: string[]) => around(lines.map(server).join('')).serversWithHeaders
  t.strictSame(names('server_name .B.example x;', 'server_name a.example;', ''), [
    '',
    'a.example',
    'b.example',
  ])
  t.strictSame(names('server_name ~^a;'), ['*'])
  t.strictSame(around('add_header_inherit off;').serversWithHeaders, ['*'])
})

t.test('open_file_cache counts where the marker is looked for', async t => {
  t.ok(around('open_file_cache max=9; server { include rules; }').cachesFiles)
  t.ok(around('server { open_file_cache max=9; include rules; }').cachesFiles)
  t.notOk(around('server { open_file_cache off; include rules; }').cachesFiles)
  t.notOk(around('server { include rules; location / { open_file_cache max=9; } }').cachesFiles)
})

t.test('numbered captures count if a step runs between match and use', async t => {
  const cases = {
    'location ~ ^/(.*) { include rules; return 200 $1; }': true,
    'server_name ~^(.*)$; include rules; root /$1;': true,
    'server_name ~^(.*)$; include rules; if ($raft_verdict) { set $raft_key $rn_vs; }': false,
    'if ($uri ~ (.*)) { } include rules; return 200 $1;': true,
    'include rules; location ~ ^/(.*) { return 200 $1; }': false,
    'location ~ ^/(?<name>.*) { include rules; return 200 $name; }': false,
    'location ~ ^/a { include rules; rewrite ^/a(.*) $1; }': false,
  }
  for (const [text, needs] of Object.entries(cases)) {
    t.equal(around(`server { ${text} }`).needsCaptures, needs, text)
  }
})

t.test('a break counts if it may skip the choice of a pool', async t => {
  const pool = 'set $raft_chosen $raft_choice;'
  const cases = {
    [`rewrite ^ /a break; ${pool}`]: true,
    [`if ($arg_a) { break; } ${pool}`]: true,
    [`rewrite ^ /a last; ${pool} rewrite ^ /a break;`]: undefined,
    'rewrite ^ /a break; root /a;': undefined,
  }
  for (const [text, skips] of Object.entries(cases)) {
    t.equal(around(`server { include rules; location / { ${text} } }`).skipsPoolChoice, skips, text)
  }
})

t.test('the script chooses where an upstream block would give another result', async t => {
  const pool = 'set $raft_chosen $raft_choice;'
  const limited = `location /a { limit_except GET { } ${pool} }`
  const cases = {
    [limited]: undefined,
    [`${limited} location /b { ${pool} }`]: true,
    [`location / { ${pool} add_header X-A $raft_pool_addr; }`]: undefined,
    [`location / { ${pool} proxy_set_header X-A $raft_pool_addr; }`]: true,
  }
  for (const [text, skips] of Object.entries(cases)) {
    t.equal(around(`server { include rules; ${text} }`).skipsPoolChoice, skips, text)
  }
})
