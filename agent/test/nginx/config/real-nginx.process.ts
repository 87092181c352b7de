/** HostNginx chooses the same server and location as a real nginx, and reads `listen` alike. */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { isIPv6 } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { findLocation } from '../../../src/nginx/config/location.ts'
import { findName } from '../../../src/nginx/config/server-name.ts'
import { type Directive, named } from '../../../src/nginx/config/syntax.ts'
import { NGINX } from '../../nginx-program.ts'

const folder = mkdtempSync(join(tmpdir(), 'host-nginx-'))
const socketPath = join(folder, 'http.sock')

/** The `server_name` of each server. Some conflict with earlier ones. */
const NAMES = String.raw`
  default.test
  .Dot.test second.test
  dot.test
  exact.test
  .exact.test
  *.wild.test
  *.deep.wild.test a.wild.test
  mail.*
  mail.example.*
  ~^(?P<user>\w+)\.users\.test$
  ~(?i)^SHOP\d\.test$
  ~^UPPER\D\.test$
  "~\\A[[:digit:]]{2}\\.test\\z"
  ~^(?'any'.+)\.(?:wild|users)\.test$`
const HOSTS = `none.test dot.test a.dot.test adot.test second.test exact.test a.exact.test wild.test a.wild.test b.wild.test
  a.deep.wild.test mail.org mail.example.org mail.wild.test ann.users.test a.b.users.test shop1.test upperx.test upper1.test
  12.test 123.test`

/** Each `!` becomes a `return` with a number of its own. */
const LOCATIONS = String.raw`
  location / { ! location ~ \.txt$ { ! } }
  location = /exact { ! }
  location =/joined { ! }
  location "/with space" { ! }
  location /app { !
    location /app/admin { ! location ~ \.php$ { ! } }
    location ^~ /app/static { ! }
    location = /app/x.php { ! }
    location ~ \.gif$ { ! }
    location /app/slash/ { proxy_pass http://unix:${socketPath}; ! }
  }
  location ^~/files { ! location ~ \.gif$ { ! } location /files/deep { ! } }
  location /slash/ { proxy_pass http://unix:${socketPath}; ! }
  location /both { ! }
  location /both/ { proxy_pass http://unix:${socketPath}; ! }
  location ~ \.php$ { ! location ~ ^/docs { ! } }
  location ~*\.GIF$ { ! }
  location ~ /docs { ! location /docs/x { ! } }
  location ~ ^/case/(?i)[a-c]x(?<n>y)?$ { ! }
  location ~ "^/(?i:mixed)/X\\d{2}\z" { ! }
  location @named { ! }`
const STARTS = `/ /exact /joined /with%20space /app /app/admin /app/static /app/slash /files /files/deep /slash /both /docs
  /case/BX /CASE/bx /case/dx /MIXED/X12 /mixed/x12`
const ENDINGS = ['', '/', '/x', '/x.php', '/x.gif', '/x.GIF', '/x.txt', 'Y']

function writeConfig(name: string, http: string): string[] {
  const temp = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    kind => `${kind}_temp_path ${folder}/${kind};`,
  )
  const main = `pid ${folder}/pid; daemon off; master_process off; events { }`
  writeFileSync(join(folder, name), `${main}\nhttp { access_log off; ${temp.join(' ')}\n${http} }`)
  return ['-p', folder, '-e', join(folder, 'error.log'), '-c', join(folder, name)]
}

const listen = `listen unix:${socketPath};`
const servers = NAMES.trim()
  .split('\n')
  .map((names, at) => `server { ${listen} server_name ${names}; return 200 "${at} $server_name"; }`)
let returns = 0
const locations = LOCATIONS.replaceAll('!', () => `return 200 ${returns++};`)
const args = writeConfig(
  'nginx.conf',
  `${servers.join('\n')}\nserver { ${listen} server_name paths.test; ${locations} }`,
)
const model = new HostNginx(
  execFileSync(NGINX, [...args, '-T'], { encoding: 'utf8', stdio: 'pipe' }),
)
rmSync(socketPath, { force: true })

const nginx = spawn(NGINX, args, { stdio: 'ignore' })
const exit = once(nginx, 'exit')
t.teardown(async () => {
  nginx.kill()
  await exit
  rmSync(folder, { recursive: true })
})

async function responseTo(host: string, path: string): Promise<string> {
  const request = get({ socketPath, path, headers: { host }, agent: false })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const body = await text(response)
  return response.statusCode === 301 ? 'redirect' : body
}

await until(
  'nginx answers',
  async () => existsSync(socketPath) && (await responseTo('a', '/').catch(() => '')) !== '',
)

function bodyOf(block: Directive | undefined): string | undefined {
  return named(block?.block ?? null, 'return')[0]?.args[1]
}

t.test('the server for a host, and its $server_name', async t => {
  const names = model.servers.flatMap(server => server.names.map(name => ({ ...name, server })))
  for (const host of HOSTS.split(/\s+/)) {
    const server = findName(names, host)?.server ?? model.servers[0]
    const expected = bodyOf(server)?.replace('$server_name', () => server?.primaryName ?? '')
    t.equal(expected, await responseTo(host, '/'), host)
  }
})

t.test('the location for a path', async t => {
  const addsSlash = ({ block }: Directive) => named(block, 'proxy_pass').length > 0
  const seen = new Set<string>()
  for (const target of STARTS.split(/\s+/).flatMap(start => ENDINGS.map(end => start + end))) {
    const path = decodeURIComponent(target).replace('//', '/')
    const found = findLocation(model.servers.at(-1)?.locations ?? [], path, { addsSlash }).at(-1)
    const response = await responseTo('paths.test', target)
    t.equal(found?.pattern === `${path}/` ? 'redirect' : bodyOf(found), response, path)
    seen.add(response)
  }
  seen.delete('redirect')
  t.equal(
    seen.size,
    returns - 2,
    'all are reached, except @named and the prefix in a regular expression',
  )
})

/** nginx names a socket that a server has twice, and stops before it binds any. */
t.test('the address and port of a listen directive', async t => {
  for (const word of [
    '8081',
    '*:8081',
    '127.0.0.2',
    '127.0.0.2:8081',
    '[::0]:8081',
    '[0:0::1]',
    '8081-8083',
  ]) {
    const http = `server { listen ${word}; listen ${word}; }`
    const { stderr } = spawnSync(NGINX, [...writeConfig('listen.conf', http), '-t'], {
      encoding: 'utf8',
    })
    const [server] = new HostNginx(`# configuration file /nginx.conf:\nhttp { ${http} }`).servers
    const { address = '', port } = server?.listens[0] ?? {}
    t.match(stderr, `duplicate listen ${isIPv6(address) ? `[${address}]` : address}:${port} `, word)
  }
})
