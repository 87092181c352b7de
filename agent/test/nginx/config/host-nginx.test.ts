import t from 'tap'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { socketKey } from '../../../src/nginx/config/listen.ts'
import { serverKeys } from '../../../src/nginx/config/server.ts'
import { childrenOf } from '../../../src/nginx/config/syntax.ts'
import { ownServersOf } from '../../../src/sites/compiler/operator/own-servers.ts'

function nginxOf(main: string, others: Readonly<Record<string, string>> = {}): HostNginx {
  const files = Object.entries({ 'nginx.conf': main, ...others })
  return new HostNginx(
    files.map(([name, text]) => `# configuration file /n/${name}:\n${text}\n`).join(''),
  )
}

t.test('sockets', async t => {
  for (const [lines, sockets] of [
    ['', 'tcp 0.0.0.0 80'],
    [
      'listen *:81; listen 10.0.0.1; listen LOCALHOST:82;',
      'tcp 0.0.0.0 81,tcp 10.0.0.1 80,tcp 127.0.0.1 82',
    ],
    ['listen [::0]:81; listen [::1]; listen 1st-host;', 'tcp :: 81,tcp ::1 80,tcp 1st-host 80'],
    ['listen 81-82; listen [::]:83-83;', 'tcp 0.0.0.0 81,tcp 0.0.0.0 82,tcp :: 83'],
    ['listen 443 quic; listen "unix:/run/A:81";', 'udp 0.0.0.0 443,unix /run/A:81 0'],
  ] as const) {
    const [server] = nginxOf(`http { server { ${lines} } }`).servers
    t.equal(server?.listens.map(socketKey).join(), sockets, lines)
  }
  const { servers, otherListens } = nginxOf('stream { server { listen 53 udp; listen 54; } }')
  t.strictSame(servers, [])
  t.strictSame(otherListens.map(socketKey), ['udp 0.0.0.0 53', 'tcp 0.0.0.0 54'])
})

t.test('$server_name:$server_port', async t => {
  const { servers } = nginxOf(String.raw`http {
    server { listen 81; listen [::]:81; listen unix:/a; server_name .Shop.Example other; }
    server { server_name "~^A\\d"; }
    server { }
  }`)
  t.strictSame(servers.map(serverKeys), [
    ['shop.example:81', 'shop.example:'],
    [String.raw`~^A\d:80`],
    [':80'],
  ])
})

t.test('which includes stay, and where a directive stands', async t => {
  const nginx = nginxOf('http { include raft-compiled/http*.conf; include sites/*; }', {
    'raft-compiled/http.conf': 'compiled;',
    'sites/a':
      '\nserver { include snippets/raft-nginx/rules.conf;\nlisten 81; } # raft-nginx: intended',
    'snippets/raft-nginx/rules.conf': 'snippet;',
  })
  const namesIn = (tree: HostNginx['expanded']) =>
    [tree.http, ...tree.servers].map(block =>
      childrenOf(block)
        .map(({ name }) => name)
        .join(' '),
    )
  t.strictSame(namesIn(nginx), ['compiled server', 'include listen'])
  t.strictSame(namesIn(nginx.expanded), ['include server', 'snippet listen'])
  t.strictSame(nginx.httpIncludes, ['raft-compiled/http*.conf', 'sites/*'])
  const directives = nginx.serversWithRules.flatMap(server => [server, ...server.listens])
  t.strictSame(
    directives.map(each => [nginx.positionOf(each), nginx.isIntended(each)]),
    [
      ['/n/sites/a:2', false],
      ['/n/sites/a:3', true],
    ],
  )
})

t.test('for explain, a nested location inherits access rules but no pool', async t => {
  const pool = 'include snippets/raft-nginx/pool.conf;'
  const nginx =
    nginxOf(`http { server { set $raft_pool outer; location /a { set $raft_pool a; ${pool} deny all;
    location /a/b { ${pool} } location /a/c { } } } }`)
  t.has(ownServersOf(nginx)?.[0]?.locations, [
    { pool: 'a', locations: [{ pool: 'outer', isIntricate: true }, { pool: null }] },
  ])
})
