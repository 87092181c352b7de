/** Sites with real php-fpm and uWSGI behind them. */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { createGunzip } from 'node:zlib'
import type { Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { hashPassword } from '../../../src/sites/model/sites/passwords.ts'
import { cli, succeed } from '../certificates/sites.ts'
import { freeAddress, startPhp, startUwsgi } from './cgi-backends.ts'
import type { Served, Visit } from './served.ts'

const SCRIPT = `<?php
if (isset($_GET['status'])) http_response_code((int) $_GET['status']);
if (isset($_GET['control'])) header('Cache-Control: ' . $_GET['control']);
if (isset($_GET['sleep'])) sleep(2);
header('X-Own: php');
echo json_encode($_SERVER + ['ran' => __FILE__, 'body' => strlen(file_get_contents('php://input')),
  'limit' => ini_get('memory_limit'), 'time' => hrtime(true)], JSON_INVALID_UTF8_SUBSTITUTE);`
/** Goes on when the file `go` exists. nginx holds a first part of fewer than 8 bytes. */
const PROGRESS = `<?php
echo 'the first step'; flush();
for ($i = 0; $i < 3000 && !file_exists(__DIR__ . '/go'); $i++) usleep(10000);
echo $i < 3000 ? 'the second' : 'too late';`
/** 32 MB that are no valid UTF-8, which is more than the sockets take. */
const DOWNLOAD = `<?php
header('Content-Type: application/zip');
for ($i = 0; $i < 4000; $i++) echo str_repeat(md5($i, true), 500);
touch(__DIR__ . '/sent');`
const WSGI = `import json, time
def application(env, respond):
    body = env['wsgi.input'].read()
    respond('500 Broken' if env['PATH_INFO'] == '/broken' else '200 OK', [])
    seen = {name: value for name, value in env.items() if isinstance(value, str)}
    return [json.dumps({**seen, 'body': len(body), 'time': time.time()}).encode()]
`
const SCRIPTS = `index.php info.php login.php lib.php wp-admin/index.php wp-admin/users.php lib/db.php .hidden.php
  uploads/evil.php uploads/EVIL.PHP uploads/evil.phtml uploads/evil.php.bak uploads/run/index.php`

type Variables = Readonly<Record<string, string | number | undefined>>

async function variables(gateway: Served, url: string, visit?: Visit): Promise<Variables> {
  return (await gateway.seen(`http://${url}`, visit)) as unknown as Variables
}

function pick(all: Variables, names: string): unknown[] {
  return names.split(' ').map(name => all[name])
}

export async function testPhp(t: Test, gateway: Served): Promise<void> {
  const { tcp, socket } = await startPhp(t, gateway)
  for (const name of SCRIPTS.split(/\s+/)) gateway.save(`www/php/one/${name}`, SCRIPT)
  for (const name of ['a.css', 'docs/index.html', '.env', 'uploads/a.jpg', 'wp-admin/a.jpg'])
    gateway.save(`www/php/one/${name}`, name.endsWith('jpg') ? '<?= "ex" . "ecuted";' : name)
  const second = dirname(gateway.save('www/php/two/index.php', SCRIPT))
  const directory = join(second, '../current')
  symlinkSync('one', directory)
  const php = { directory, pool: 'php', protocol: 'fastcgi' } as const
  await t.test('a directory that php-fpm does not find is named', async t => {
    const warningsOf = async (flags: string): Promise<string> => {
      const words = `site set box.example --no-tls --directory ${directory} --preview ${flags}`
      return (await cli([gateway.node], ...words.split(' '))).stderr
    }
    for (const address of [tcp, socket]) {
      t.equal(await warningsOf(`--php ${address}`), '')
      const named = /php-fpm at \S+ does not find \/elsewhere\/index\.php.* --php-root/
      t.match(await warningsOf(`--php ${address} --php-root /elsewhere`), named)
    }
  })
  const denied = { deny: ['127.0.0.0/8'] }
  await gateway.write({
    'pool/php': { servers: [{ address: await freeAddress() }, { address: tcp }] },
    'pool/down': { servers: [{ address: await freeAddress() }] },
    // An error page gets only one attempt.
    'pool/pages': { servers: [{ address: tcp }] },
    'site/more.example': {
      ...php,
      tls: 'off',
      params: { PHP_VALUE: 'precision=9\nmemory_limit=77M', ODD: '$host "a"' },
      headers: { 'X-Own': 'site' },
      requestHeaders: { 'X-Tenant': 'ours' },
      paths: [
        { path: '/login.php', exact: true, access: denied },
        { path: '/docs', access: denied },
        { path: '/wp-admin/index.php', access: denied },
        { path: '/a $b', ...php, frontController: '/info.php?from=b' },
        { path: '/strict', ...php, frontController: false, scripts: ['/wp-admin/u*.php'] },
        { path: '/staff', ...php, access: { users: { ann: hashPassword('pw') } } },
        { path: '/pages', ...php, pool: 'pages' },
        { path: '/pages/cached', ...php, pool: 'pages', cache: '10m' },
        { path: '/closed', access: denied, errorPages: { 403: '/pages/refused' } },
        { path: '/', pattern: '^/lib\\.php$', respond: { status: 403 } },
        { path: '/', pattern: '^/static/(.*)$', frontController: '/info.php?resource=$1' },
        { path: '/old', rewrite: '/info.php/$1' },
        { path: '/uploads', errorPages: { 404: '/pages/info.php' } },
        { path: '/stream', bufferRequests: false },
        { path: '/cached', cache: '10m' },
        { path: '/down', pool: 'down', cache: '10m', errorPages: { 502: '/pages/cached/down' } },
        { path: '/small', bodySize: '1k', timeout: '1s' },
      ],
    },
    'site/earlier.example': { ...php, tls: 'off', defaults: '1.3' },
  })
  const set = ['site', 'set', 'blog.example', '--keep-http', '--directory', directory]
  await succeed([gateway.node], ...set, '--php', socket)

  await t.test('what runs, and what is served', t => routing(t, gateway))
  await t.test('no upload runs, and no source is served', t => uploads(t, gateway))
  await t.test('what a script learns of the request', t => request(t, gateway))
  await t.test('the other options of a site', t => options(t, gateway))
  await t.test('flushed output and slow visitors', t => output(t, gateway))
  const explained = await succeed([gateway.node], 'explain', 'https://blog.example/info.php/a')
  t.match(explained, /the script .*current.info.php with PATH_INFO .a.*pool/s)
  await t.test('health checks in FastCGI', t => checks(t, gateway, directory, tcp))
  rmSync(directory)
  symlinkSync('two', directory)
  t.match(await variables(gateway, 'blog.example/'), { ran: /two.index.php$/ }, 'a new release')
  await gateway.write({
    'site/blog.example': null,
    'site/more.example': null,
    'site/earlier.example': null,
    'site/checked.example': null,
  })
}

async function routing(t: Test, gateway: Served): Promise<void> {
  const { status, body } = await gateway.visit('http://more.example/closed')
  t.strictSame(
    [status, JSON.parse(body).REQUEST_URI],
    [403, '/pages/refused'],
    'an error page is not asked for the refused URL',
  )
  for (const [url, ...expected] of [
    ['blog.example/', '/index.php', undefined, ''],
    ['blog.example/2027/hello?a=%20b', '/index.php', undefined, 'a=%20b'],
    ['blog.example/uploads/', '/index.php', undefined, ''],
    ['blog.example/uploads', '/index.php', undefined, ''],
    ['blog.example/uploads/run/', '/index.php', undefined, ''],
    ['blog.example/info.php', '/info.php', undefined, ''],
    ['blog.example/info.php/a%20b/.c/d.php', '/info.php', '/a b/.c/d.php', ''],
    ['blog.example/info.php/a%0Ab%3F', '/info.php', '/a\nb?', ''],
    ['blog.example/wp-admin/', '/wp-admin/index.php', undefined, ''],
    ['more.example/wp-admin/', '/index.php', undefined, ''],
    ['more.example/a%20$b/none?c', '/a $b/info.php', undefined, 'from=b&c'],
    ['more.example/static/a%2Bb%26c.css?d', '/info.php', undefined, 'resource=a%2Bb%26c.css&d'],
    ['more.example/old/a?b', '/info.php', '/a', 'b'],
    ['more.example/strict/wp-admin/users.php/a', '/strict/wp-admin/users.php', '/a', ''],
  ] as const)
    t.strictSame(
      pick(await variables(gateway, url), 'SCRIPT_NAME PATH_INFO QUERY_STRING'),
      expected,
      url,
    )
  for (const start of ['blog.example', 'more.example/a%20$b']) {
    const base = start.replace(/^[^/]*/, '')
    t.match(await gateway.visit(`http://${start}/a.css`), {
      body: 'a.css',
      headers: { 'content-type': 'text/css' },
    })
    t.equal((await gateway.visit(`http://${start}/docs/`)).body, 'docs/index.html')
    for (const folder of ['docs', 'wp-admin'])
      t.equal(await gateway.redirect(`http://${start}/${folder}?a`), `301 ${base}/${folder}/?a`)
  }
  t.equal(await gateway.redirect('http://more.example/strict?a'), '301 /strict/?a')
  for (const [path, statuses] of [
    ['/docs', [405, 301]],
    ['/wp-admin', [405, 301]],
    ['/lib/none.php', [405, 404]],
    ['/2027/hello', [200, 200]],
  ] as const) {
    const put = async (host: string) =>
      (await gateway.visit(`http://${host}${path}`, { method: 'PUT' })).status
    const seen = [await put('earlier.example'), await put('blog.example')]
    t.strictSame(seen, statuses, `PUT ${path} with the defaults of 1.3 and of 1.4`)
  }
  for (const path of ['/', '/none', '/index.php'])
    t.equal(await gateway.status(`http://more.example/strict${path}`), 404, path)
}

async function uploads(t: Test, gateway: Served): Promise<void> {
  const paths = `/uploads/evil.php /uploads/evil.php/a /uploads/evil.php/ /uploads/evil.%70hp /uploads/EVIL.PHP
    /uploads/a.jpg/b.php /wp-admin/a.jpg/b.php /wp-admin/a.jpg%2Fb.php /wp-admin/a.jpg%0A.php /uploads//evil.php
    /wp-admin/../uploads/evil.php /wp-admin/%2e%2e/uploads/evil.php /INFO.PHP /none.php /lib/db.php /.hidden.php /.env`
  for (const path of paths.split(/\s+/))
    t.equal(await gateway.status(`http://blog.example${path}`), 404, path)
  for (const end of ['phtml', 'php.bak', 'php%20', 'php.', 'php%0A', 'php;a', 'php%3F']) {
    const { ran } = await variables(gateway, `blog.example/uploads/evil.${end}`)
    t.match(ran, /one.index.php$/, `evil.${end} counts as missing`)
  }
  t.equal(await gateway.status('http://blog.example/wp-admin/a.jpg%00.php'), 400)
  t.match((await gateway.visit('http://blog.example/uploads/a.jpg')).body, /^<\?=/)
  for (const script of ['login.php', 'lib.php']) {
    t.equal(await gateway.status(`http://more.example/${script}`), 403)
    t.equal(await gateway.status(`http://more.example/${script}/a`), 404, 'no way around its entry')
  }
  const page = await gateway.visit('http://more.example/uploads/evil.php')
  t.strictSame(
    [page.status, JSON.parse(page.body).SCRIPT_NAME],
    [404, '/pages/info.php'],
    'error page',
  )
  for (const path of ['/', '/a.css', '/none.php', '/info.php'])
    t.equal(await gateway.status(`http://more.example/staff${path}`), 401, path)
  t.equal(await gateway.status('http://more.example/docs'), 403, 'before the redirect')
}

async function request(t: Test, gateway: Served): Promise<void> {
  const forged = ['Proxy', 'X-Real-IP', 'X_Real_IP', 'X_Tenant', 'X-Forwarded_Proto', 'HTTPS']
  const headers = {
    ...Object.fromEntries([...forged, 'Script-Filename'].map(name => [name, 'forged'])),
    Authorization: `Basic ${btoa('root:x')}`,
  }
  const seen = await variables(gateway, 'more.example/a%2Fb?c', { headers })
  t.strictSame(
    Object.keys(seen)
      .filter(name => seen[name] === 'forged')
      .sort(),
    ['HTTP_HTTPS', 'HTTP_SCRIPT_FILENAME'],
  )
  t.strictSame(
    pick(
      seen,
      'REQUEST_URI HTTPS SERVER_PORT REMOTE_USER HTTP_AUTHORIZATION HTTP_X_TENANT ODD limit',
    ),
    ['/a%2Fb?c', undefined, '80', undefined, headers.Authorization, 'ours', '$host "a"', '77M'],
  )
  const secure = await gateway.seen('https://blog.example/', {
    headers: { Host: 'blog.example:8443' },
  })
  t.hasStrict(secure, { HTTPS: 'on', SERVER_PORT: '8443', HTTP_HOST: 'blog.example:8443' })
  const login = { headers: { Authorization: `Basic ${btoa('ann:pw')}` } }
  const staff = await variables(gateway, 'more.example/staff/', login)
  t.strictSame(pick(staff, 'REMOTE_USER HTTP_AUTHORIZATION'), ['ann', undefined])
}

async function options(t: Test, gateway: Served): Promise<void> {
  const put = { method: 'PUT', headers: { 'Transfer-Encoding': 'chunked' }, body: 'x'.repeat(1e5) }
  for (let turn = 0; turn < 4; turn++) {
    const seen = await variables(gateway, 'more.example/a%20$b/info.php/a?b', put)
    t.strictSame(pick(seen, 'body PATH_INFO QUERY_STRING'), [1e5, '/a', 'b'], 'one backend is dead')
  }
  const page = await gateway.visit('http://more.example/?status=502', {
    headers: { 'Accept-Encoding': 'gzip' },
  })
  t.match(page, { status: 502, headers: { 'x-own': /^site$/ } })
  t.match(await gateway.visit('http://more.example/', { headers: { 'Accept-Encoding': 'gzip' } }), {
    headers: { 'content-encoding': 'gzip' },
  })
  t.equal(await gateway.status('http://more.example/stream', put), 411)
  const sized = await variables(gateway, 'more.example/stream', { method: 'PUT', body: 'abc' })
  t.hasStrict(sized, { body: 3 })
  t.equal(await gateway.status('http://more.example/small', put), 413)
  t.equal(await gateway.status('http://more.example/small?sleep', { method: 'POST' }), 504)

  const timeOf = async (query: string, headers = {}) =>
    pick(await variables(gateway, `more.example/cached?${query}`, { headers }), 'time')[0]
  // Both backends have just failed, so these requests need all three attempts.
  await gateway.visit('http://more.example/cached?a', { method: 'HEAD' })
  const first = await timeOf('a')
  t.equal(await timeOf('a'), first, 'cached, and not with the empty body of HEAD')
  for (const name of ['Cookie', 'Authorization', 'X-Api-Key'])
    t.not(await timeOf('a', { [name]: 'a=b' }), await timeOf('a', { [name]: 'a=b' }), name)
  const down = await gateway.visit('http://more.example/down')
  t.match(down, { status: 502, body: /SCRIPT_NAME/ }, 'from the cache of HTTP to that of FastCGI')
  t.not(await timeOf('control=private'), await timeOf('control=private'))
  t.equal((await timeOf('a', { Accept: 'text/event-stream' })) === first, false, 'a stream')
}

async function checks(t: Test, gateway: Served, directory: string, backend: string): Promise<void> {
  const guard = `if ($_SERVER['HTTP_HOST'] . $_SERVER['HTTPS'] . $_SERVER['REQUEST_URI'] != 'checked.exampleon/up')`
  gateway.save('www/php/one/check.php', `<?php ${guard} http_response_code(500);`)
  const set = (...words: string[]) =>
    succeed([gateway.node], 'site', 'set', 'checked.example', ...words)
  const own = ['--directory', directory, '--php', backend, '--front-controller', '/check.php']
  // This php-fpm also gets the PHP_VALUE of more.example.
  t.match(await set(...own, '--check', '/up', '--force'), /1 of 1 healthy/)
  const address = await freeAddress()
  await t.rejects(set('--php', address, '--wait', '0.5'), /connection refused/)
  gateway.save('www/php/one/check.php', '<?php http_response_code(503);')
  await until('it fails', async () =>
    /status 503/.test(await succeed([gateway.node], 'pool', 'list')),
  )
}

export async function testUwsgi(t: Test, gateway: Served): Promise<void> {
  const address = await startUwsgi(t, gateway.save('app.py', WSGI))
  const to = ['--to', `uwsgi://${address}`]
  const set = (...words: string[]) =>
    succeed([gateway.node], 'site', 'set', 'wsgi.example', ...words)
  const below = ['--path', '/shop', ...to, '--strip', '--param', 'APP_ENV=test', '--cache', '1m']
  t.match(await set('--keep-http', ...to, '--check', '/up', ...below), /1 of 1 healthy/)
  const post = { method: 'POST', body: 'abc', headers: { Proxy: 'forged' } }
  const seen = await variables(gateway, 'wsgi.example/a%20b?c', post)
  t.strictSame(pick(seen, 'PATH_INFO QUERY_STRING body HTTP_PROXY wsgi.url_scheme'), [
    '/a b',
    'c',
    3,
    undefined,
    'http',
  ])
  t.match(await gateway.seen('https://wsgi.example/'), { 'wsgi.url_scheme': 'https' })
  const shop = await variables(gateway, 'wsgi.example/shop/cart')
  t.strictSame(pick(shop, 'SCRIPT_NAME PATH_INFO APP_ENV'), ['/shop', '/cart', 'test'])
  t.strictSame(await variables(gateway, 'wsgi.example/shop/cart'), shop, 'cached')
  t.match(await set('--check', '/broken'), /status 500/)
  await gateway.write({ 'site/wsgi.example': null })
}

/** The site has no option for buffering. */
async function output(t: Test, gateway: Served): Promise<void> {
  await gateway.awaitCertificates(['blog.example'])
  const folder = dirname(gateway.save('www/php/one/progress.php', PROGRESS))
  gateway.save('www/php/one/download.php', DOWNLOAD)
  const open = async (url: string, visit?: Visit) =>
    (await once(gateway.open(url, visit).end(), 'response'))[0]
  const expected = createHash('sha256')
  for (let part = 0; part < 4_000; part++)
    expected.update(Buffer.alloc(8_000, createHash('md5').update(`${part}`).digest()))
  const digest = expected.digest('hex')

  for (const scheme of ['http', 'https']) {
    for (const encoding of ['identity', 'gzip']) {
      rmSync(join(folder, 'go'), { force: true })
      const headers = { 'Accept-Encoding': encoding }
      const response = await open(`${scheme}://blog.example/progress.php`, { headers })
      const body = encoding === 'gzip' ? response.pipe(createGunzip()) : response
      await once(body, 'readable')
      t.equal(`${body.read()}`, 'the first step', `${scheme}, ${encoding}`)
      writeFileSync(join(folder, 'go'), '')
      t.equal(`${await buffer(body)}`, 'the second')
    }

    rmSync(join(folder, 'sent'), { force: true })
    const stalled = await open(`${scheme}://blog.example/download.php`)
    await until('the script ends before its visitor reads', () => existsSync(join(folder, 'sent')))
    const received = createHash('sha256').update(await buffer(stalled))
    t.equal(received.digest('hex'), digest, `${scheme}: the download is whole`)
  }
}
