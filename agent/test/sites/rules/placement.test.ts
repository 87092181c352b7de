// tier: rest

/** What `rules check` finds in the output of `nginx -T`, and where ACME challenges may pass. */

import { readdirSync, readFileSync } from 'node:fs'
import t from 'tap'
import { RULE_KINDS } from '../../../src/main/rule-kinds.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { challengeServers } from '../../../src/sites/compiler/audit/challenges.ts'
import { findingsOf } from '../../../src/sites/compiler/audit/findings.ts'
import { findingText } from '../../../src/sites/model/rules/findings.ts'
import type { RuleView } from '../../../src/sites/model/rules/kind.ts'
import { PROXY } from '../../../src/sites/rules/proxies/kind.ts'

const WORDS: Readonly<Record<string, string>> = {
  ALL: 'include snippets/raft-nginx/rules.conf;',
  DENY: 'include snippets/raft-nginx/rules-deny.conf;',
  LIMIT: 'include snippets/raft-nginx/rules-limit.conf;',
  ACME: 'include snippets/raft-nginx/acme-challenge.conf;',
  ONLY: 'if ($raft_allowed != 1) { return 403; }',
  CLOSED: 'if ($raft_stranger ~* ^/+admin/) { return 403; }',
  COUNT: 'include snippets/raft-nginx/traffic.conf;',
  ALSO: 'include snippets/raft-nginx/traffic-only.conf;',
  APP: 'proxy_pass http://app;',
  PHP: 'fastcgi_pass unix:/run/php.sock;',
}

/** The text is that of a server, unless it has one. Each `!` begins a line of its own. */
function dumpOf(text: string): string {
  const http = (text.includes('server {') ? text : `server { ${text} }`)
    .replace(/\b[A-Z]{3,6}\b/g, word => WORDS[word] ?? word)
    .replaceAll(' !!', '\n')
  return `# configuration file /n/nginx.conf:\nhttp { include site; }\n# configuration file /n/site:\n${http}\n`
}

/** The lines that begin with `!!` are the findings. */
function check(name: string, cases: readonly string[], proxy?: object): void {
  const rules = new Map(proxy ? [['trusted', PROXY.schema.parse(proxy)]] : [])
  const view = { all: (kind: unknown) => (kind === PROXY ? rules : new Map()) } as RuleView
  t.test(name, async t => {
    for (const text of cases) {
      const lines = findingsOf(dumpOf(` ${text}`), RULE_KINDS, view).map(({ line }) => line)
      const marked = text.split('!!').map((_, at) => at + 1)
      t.strictSame([...new Set(lines)].sort(), marked.slice(1), text)
    }
  })
}

check('requests that traffic.conf counts never or twice', [
  'COUNT access_log /a; location /a { ALSO access_log /b; } location /b { ALSO }',
  'access_log /a; location /a { access_log off; }',
  'COUNT location /a { !!access_log off; } location /b { !!access_log /b; location /b/c { access_log /c; } }',
  'COUNT !!access_log off;',
  'COUNT !!COUNT',
  '!!COUNT server { ALL }',
])

check('safe forms', [
  'ALL location / { try_files $uri /index.php; limit_except GET { auth_basic x; } location ~ \\.php$ { PHP } }',
  'ALL location / { LIMIT location ~ \\.php$ { PHP } }',
  'ALL CLOSED location /admin/ { location ~ \\.php$ { PHP } } location ~ \\.php$ { PHP }',
  'rewrite ^/en(/.*) $1; DENY CLOSED location / { APP }',
  'if ($http_user_agent ~ bot) { return 444; } ALL rewrite ^/a /b last; return 301 https://$host;',
  'DENY location / { APP } location /admin/ { ONLY APP }',
  'location / { LIMIT APP } location /static/ { } location ~ \\.css$ { expires 1d; }',
  'location ^~ /admin/ { ONLY location ~ \\.php$ { ONLY PHP } } location ~ \\.php$ { PHP }',
  'location /admin/ { ONLY location ~ \\.php$ { ONLY PHP } } location ~ \\.php$ { PHP }',
  'location /admin/ { ONLY APP } location ~ /\\.ht { deny all; } location ~ ^/(css|js)/ { } location ~ ^/\\d+$ { APP }',
  'location /admin/ { ONLY APP } location ~ ^/a$|^/b/ { APP } location ~ ^/(?!admin/).*\\.php$ { PHP }',
  'location /a/ { DENY APP limit_except GET { deny all; } location = /a/x { internal; } location /a/y { return 404; } }',
  'location / { LIMIT try_files $uri /index.php; } location ~ \\.php$ { LIMIT PHP }',
  'location / { try_files $uri @app; } location @app { LIMIT APP }',
  'location / { try_files $uri /index.php; } location ~ \\.php$ { DENY PHP }',
  'index index.php; error_page 404 /404.html; location / { LIMIT } location ~ \\.php$ { LIMIT PHP }',
  'location = /login { LIMIT APP } location ~ login { APP }',
  'ALL error_page 503 @sorry; location / { APP } location @sorry { proxy_pass http://other; }',
  'ALL error_page 404 = @app; error_page 403 /403.html; location / { } location @app { APP }',
  'location /admin/ { ONLY APP } location /admin/open { # raft-nginx: intended\n APP }',
  'location /x { if ($raft_allowed = 1) { return 200; } location /x/y { } }',
])

check('ways around a location', [
  'location /admin/ { ONLY !!location ~ \\.php$ { PHP } }',
  'location /admin/ { ONLY location /admin/a/ { ONLY !!location /admin/a/b { APP } } }',
  'location /admin/ { ONLY } !!location ~ \\.php$ { PHP }',
  'location /admin/ { ONLY } !!location ~* ^/(ADMIN/x|b)/.*\\.png$ { }',
  'location /admin/ { ONLY } !!location ~ ^/[a-z]+/api { APP } !!location /admin/upload { APP }',
  'location / { location ^~ /admin/ { ONLY } } !!location ~ \\.php$ { PHP }',
  'listen 80; !!location ~ \\.php$ { PHP } location ~ ^/admin { ONLY } location ~ \\.png$ { }',
  'location / { DENY APP !!limit_except GET { allow 10.0.0.0/8; deny all; } }',
  'location / { LIMIT APP !!limit_except GET { auth_basic x; } }',
  'location / { LIMIT try_files $uri /index.php; } !!location ~ \\.php$ { PHP }',
  'location / { !!try_files $uri /index.php$is_args$args; } location ~ \\.php$ { LIMIT PHP }',
  'location / { try_files $uri @a; } location @a { !!rewrite ^ /i.php last; } location ~ \\.php$ { LIMIT PHP }',
  'listen 80; !!index index.php; location ~ \\.php$ { LIMIT PHP }',
  'location /a/ { if ( $raft_allowed = "" ) { return 404; } !!location ~ \\.php$ { PHP } }',
  'listen 80; !!rewrite ^/login$ /index.php; location ~ \\.php$ { LIMIT PHP }',
])

check('lines before a guard, and error pages', [
  'listen 80; !!return 301 https://$host; ALL',
  'listen 80; !!rewrite ^/a /b last; ALL',
  'listen 80; !!rewrite ^/a /b; ALL',
  'if ($arg_x) { !!break; } DENY',
  'if ($arg_x) { !!return 200; } CLOSED',
  'location / { !!rewrite ^/a/(.*) /$1 break; DENY APP }',
  'location /admin/ { !!rewrite ^ /x last; ONLY } location / { APP }',
  'location / { error_page 418 = @b; if ($arg_x) { !!return 418; } DENY APP } location @b { APP }',
  'ALL !!error_page 403 404 = @app; location / { try_files $uri @app; } location @app { APP }',
  'ALL !!error_page 497 = @app; location / { APP } location @app { APP }',
  'LIMIT !!error_page 429 = /index.php; location ~ \\.php$ { PHP }',
  'CLOSED !!rewrite ^/en(/.*)$ $1; location /old { !!rewrite ^ /admin/ last; }',
])

const FROM = 'set_real_ip_from 10.0.0.0/8;'
const XFF = 'real_ip_header X-Forwarded-For;'

check("the operator's own realip lines", [
  `${FROM} ${XFF} server { ALL }`,
  `${FROM} server { real_ip_header X-Real-IP; ALL } server { set_real_ip_from 0.0.0.0/0; }`,
  `listen 80 proxy_protocol; ${FROM} real_ip_header proxy_protocol; ALL`,
  `!!${FROM} server { ALL } server { ALL }`,
  `ALL !!${XFF}`,
  `ALL ${XFF} !!set_real_ip_from ::/0;`,
  `ALL ${FROM} !!real_ip_header x-forwarded-for;`,
  `ALL location / { !!${FROM} ${XFF} }`,
  'server { !!listen *:80 proxy_protocol; } server { listen 80; ALL }',
  'server { listen 10.0.0.1 proxy_protocol; } server { listen 10.0.0.2; ALL }',
])

check(
  'own lines beside the setting',
  [
    'ALL',
    `set_real_ip_from 192.0.2.1; ${XFF} server { ALL }`,
    `ALL ${FROM}`,
    `ALL ${XFF} !!set_real_ip_from 10.0.0.1;`,
    'ALL !!real_ip_header X-Real-IP;',
    `${FROM} !!real_ip_header CF-Connecting-IP; server { }`,
    'ALL !!real_ip_recursive off;',
    'ALL !!listen 80 proxy_protocol;',
  ],
  { from: ['10.0.0.0/24', '10.1.0.1'] },
)

check('the PROXY protocol', ['ALL listen 80; listen 81 proxy_protocol;', 'ALL !!listen 80;'], {
  from: ['10.0.0.1'],
  header: 'PROXY-protocol',
})

t.test('the servers of the manual and of the examples are safe', async t => {
  const texts = ['../../../docs/', '../../../../nginx/examples/'].flatMap(path => {
    const folder = new URL(path, import.meta.url)
    return readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .filter(name => /\.(?:md|conf)$/.test(name))
      .flatMap(name => {
        const text = readFileSync(new URL(name, folder), 'utf8')
        return name.endsWith('.md') ? (text.match(/(?<=```nginx\n)[^`]*/g) ?? []) : text
      })
  })
  const sites = texts.filter(text => /^server \{/m.test(text) && text.includes('/rules'))
  t.ok(sites.length > 8, `${sites.length} sites`)
  t.strictSame(
    sites.flatMap(text => findingsOf(dumpOf(text), RULE_KINDS, null)),
    [],
  )
})

t.test('a finding names both places and the remedy', async t => {
  const dump = dumpOf('location /admin/ {\nONLY !!location ~ \\.php$ { PHP } }')
  t.strictSame(findingsOf(dump, RULE_KINDS, null).map(findingText), [
    '/n/site:3: requests for the nested "location ~ \\.php$" skip the check of the allow list (/n/site:2); write this in the server instead: if ($raft_stranger ~* "^/+admin/") { return 403; }',
  ])
})

t.test('challenges pass only where they cannot reach the application', async t => {
  const own = 'location /.well-known/acme-challenge/'
  const cases = {
    'ALL ACME error_page 404 /index.php; location / { APP } location ~ . { PHP }': true,
    'ALL return 301 https://$host$request_uri;': true,
    'ALL location / { root /www; }': true,
    [`ALL ${own} { root /www; } location / { APP } location ~ \\.php$ { PHP }`]: true,
    [`ALL ${own} { proxy_pass http://certbot; } location / { APP }`]: true,
    'ALL location / { APP }': false,
    'ALL location / { set $raft_pool a; include snippets/raft-nginx/pool.conf; }': false,
    'ALL location / { try_files $uri /index.php; } location ~ \\.php$ { PHP }': false,
    'ALL ACME rewrite ^ /index.php; location ~ \\.php$ { PHP }': false,
    [`ALL ${own} { } location ~ api { APP }`]: false,
    [`ALL ${own} { try_files $uri @app; } location @app { APP }`]: false,
    [`ALL error_page 404 = /index.php; ${own} { } location ~ \\.php$ { PHP }`]: false,
  }
  for (const [text, passes] of Object.entries(cases))
    t.strictSame(challengeServers(new HostNginx(dumpOf(text))), passes ? ['80'] : [], text)
  const servers = `server { listen 80; listen [::1]:81; server_name .A.example b; ALL ACME }
    server { listen 80; server_name c; ALL ACME } server { listen 10.0.0.1; server_name c; ALL location / { APP } }`
  t.strictSame(challengeServers(new HostNginx(dumpOf(servers))), ['80 a.example', '81'])
})

check('other spellings of the check of the allow list', [
  'location /a/ { !!if ($raft_allowed = 0) { return 403; } APP }',
  'location /a/ { if ($raft_allowed = "") { return 403; } if ( $raft_allowed = "1" ) { break; } APP }',
  'location /a/ { if ($raft_allowed != 1) { rewrite ^ /in redirect; } !!location ~ x { PHP } }',
])
