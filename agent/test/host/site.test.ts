import t from 'tap'
import { withInclude, withoutInclude } from '../../src/host/site.ts'
import { named, parseDirectives } from '../../src/nginx/config/syntax.ts'

const SHOP = 'server {\n  listen 443 ssl;\n  server_name shop.example www.shop.example;\n}\n'
const ADMIN = 'server { listen [::1]:8443; server_name .admin.example; }'

/** Positions of the servers that have an include. */
function including(text: string): number[] {
  const servers = named(parseDirectives(text), 'server')
  return servers.flatMap(({ block }, at) => (named(block, 'include').length > 0 ? [at] : []))
}

t.test('the line goes into the server that serves, and leaves no trace', async t => {
  const files: Record<string, readonly [text: string, server: number]> = {
    plain: [SHOP, 0],
    CRLF: [SHOP.replaceAll('\n', '\r\n'), 0],
    'one line without an end': [ADMIN, 0],
    'no spaces': ['server{listen 80;}\r\n', 0],
    'brace on the next line': ['server # caf\xe9 {\n{ # \xa0}\nlisten 80; }', 0],
    'commented out': [`#server {\n#}\n${SHOP}`, 0],
    upstream: [`upstream app {\n  server 127.0.0.1:3000;\n}\n${SHOP}`, 0],
    'braces in words': [`map $a $b { "~x{2}\\"" '\nserver {\n'; a#b $\{a}; }\n${SHOP}`, 0],
    redirect: [`server { return 301 https://$host$request_uri; }\n${SHOP}`, 1],
    rewrite: [`server { rewrite ^(.*)$ https://$host$1 permanent; }\n${SHOP}`, 1],
    'catch-all': [`server { listen 80 default_server; return 444; } ${ADMIN}`, 1],
    ACME: [
      `server { location /.well-known/ { root /a; } location / { return 308 /; } }\n${SHOP}`,
      1,
    ],
    'conditional redirect': [
      'server { if ($a) { return 301 /; } rewrite ^/old /new permanent; }',
      0,
    ],
  }
  for (const [name, [text, server]] of Object.entries(files)) {
    const edited = withInclude(text)
    t.strictSame(including(edited), [server], name)
    t.equal(withInclude(edited), edited, `${name}: again`)
    t.equal(withoutInclude(edited), text, `${name}: removed`)
  }
  t.notMatch(withInclude(SHOP.replaceAll('\n', '\r\n')), /[^\r]\n/)
})

t.test('one of several servers is chosen by name and port', async t => {
  const text = `server { server_name shop.example; return 301 /; }\n${SHOP}${ADMIN}`
  const choices = { 'Shop.example': 1, 'www.shop.example:443': 1, ':8443': 2, 'admin.example': 2 }
  for (const [wanted, server] of Object.entries(choices))
    t.strictSame(including(withInclude(text, wanted)), [server], wanted)
  t.throws(
    () => withInclude(text),
    /more than one .*--server-name.*\n.*redirects.*\n {2}line 2: server_name shop/,
  )
  t.throws(() => withInclude(text, 'shop.example:80'), /none of its server blocks matches/)
  t.throws(() => withInclude('gzip on;'), /no server block/)
})

t.test("the operator's own include is neither repeated nor removed", async t => {
  const text = 'server {\n    include /etc/nginx/snippets/raft-nginx/server.conf;\n}\n'
  t.equal(withInclude(text), text)
  t.equal(withoutInclude(text), text)
})
