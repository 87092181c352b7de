import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Hono } from 'hono'
import t from 'tap'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'

const TYPES = {
  'a.vtt': 'text/vtt; charset=utf-8',
  'a.md': 'text/markdown; charset=utf-8',
  'a.WAV': 'audio/wav',
  'a.m4a': 'audio/mp4',
  'a.ogg': 'audio/ogg',
  'a.mov': 'video/quicktime',
  'a.m3u8': 'application/vnd.apple.mpegurl',
  'a.rss': 'application/rss+xml',
  'a.ico': 'image/x-icon',
  'a.constructor': 'application/octet-stream',
  wav: 'application/octet-stream',
}

const FILES = {
  ...Object.fromEntries(Object.keys(TYPES).map(name => [name, 'é'])),
  'index.html': 'home',
  'docs/index.html': 'docs',
  'login/index.html': 'form',
  'open/index.html': 'below a query',
  closed: 'file',
  'app.JS': 'code',
  'empty.css': '',
  '100% a+b.txt': 'signs',
  'cafe\u0301.txt': 'decomposed',
  'latin.html': Buffer.from('é', 'latin1'),
  '.env': 'secret',
  'digits.txt': '0123456789',
}

const folder = mkdtempSync(join(tmpdir(), 'raft-nginx-assets-'))
t.teardown(() => rmSync(folder, { recursive: true }))
for (const [name, content] of Object.entries(FILES)) {
  mkdirSync(dirname(join(folder, name)), { recursive: true })
  writeFileSync(join(folder, name), content)
}

function instanceWith(assets: unknown) {
  return defineMachine({
    name: 'page',
    migrations: [],
    assets: assets as URL,
    public: ['login', 'open', '/'],
    authenticate: ({ headers }, { reject }) =>
      headers.stranger && reject('LOG_IN', { status: 401 }),
    commands: { login: () => 'command' },
    queries: { open: () => 'query', closed: () => 'query' },
    routes: () => new Hono().all('*', c => c.text('route')),
  }).test()
}

const client = instanceWith(pathToFileURL(folder))
const visitor = client.as({ isVisitor: true })

t.test('a read goes to a query, else to a file, else to the routes', async t => {
  for (const [line, expected] of [
    ['GET /', 'home'],
    ['GET /index.html?v=1', 'home'],
    ['GET /docs/', 'docs'],
    ['GET /docs?a=b', './docs/?a=b'],
    ['GET /login', './login/'],
    ['POST /login', '"command"\n'],
    ['GET /open', '"query"\n'],
    ['GET /open/', 'below a query'],
    ['GET /closed', 'file'],
    ['GET /empty.css', ''],
    ['GET /100%25%20a+b.txt', 'signs'],
    ['GET /caf%C3%A9.txt', 'decomposed'],
    ['GET /cafe%CC%81.txt', 'decomposed'],
    ['POST /', 'route'],
    ['GET /.env', 'route'],
    ['GET /%E9', 'route'],
    ['GET /app.JS/', 'route'],
    ['GET /docs/missing', 'route'],
  ]) {
    const [method, url] = line.split(' ')
    const response = await visitor.fetch(url, { method })
    t.equal(response.headers.get('location') ?? (await response.text()), expected, line)
  }
  t.equal(await client('GET /closed'), 'query')
})

t.test('files come before authenticate, but admit nobody to a site', async t => {
  const statusOf = async (url: string, headers = {}) =>
    (await visitor.fetch(url, { headers: { stranger: '1', ...headers } })).status
  t.equal(await statusOf('/'), 200)
  t.equal(await statusOf('/open'), 401)
  t.equal(await statusOf('/', { 'X-Auth-Request-Redirect': 'https://a.example/' }), 401)
})

t.test('types, HEAD and ETags', async t => {
  for (const [url, type, length] of [
    ['/', 'text/html; charset=utf-8', '4'],
    ['/app.JS', 'text/javascript; charset=utf-8', '4'],
    ['/latin.html', 'text/html', '1'],
    ['/closed', 'application/octet-stream', '4'],
    ...Object.entries(TYPES).map(([name, type]) => [`/${name}`, type, '2']),
  ]) {
    const { headers, body } = await visitor.fetch(url, { method: 'HEAD' })
    t.strictSame(
      [headers.get('content-type'), headers.get('content-length'), body],
      [type, length, null],
    )
  }
  const etag = (await visitor.fetch('/')).headers.get('etag')
  for (const [url, known, status] of [
    ['/', `${etag}`, 304],
    ['/', `"old", W/${etag}`, 304],
    ['/', '*', 304],
    ['/', '"old"', 200],
    ['/docs/', `${etag}`, 200],
  ] as const)
    t.equal(
      (await visitor.fetch(url, { headers: { 'If-None-Match': known } })).status,
      status,
      known,
    )
})

t.test('one range of a file', async t => {
  const { headers } = await visitor.fetch('/digits.txt')
  t.equal(headers.get('accept-ranges'), 'bytes')
  const whole = '200 null 0123456789'
  const refused = '416 bytes */10 '
  for (const [range, expected, more] of [
    ['bytes=0-1', '206 bytes 0-1/10 01'],
    ['bytes=0-', '206 bytes 0-9/10 0123456789'],
    ['BYTES=9-9', '206 bytes 9-9/10 9'],
    [`bytes=8-${'9'.repeat(400)}`, '206 bytes 8-9/10 89'],
    ['bytes=-3', '206 bytes 7-9/10 789'],
    ['bytes=-11', '206 bytes 0-9/10 0123456789'],
    ['bytes=10-', refused],
    ['bytes=5-4', refused],
    ['bytes=-0', refused],
    ['bytes=-', refused],
    ['bytes=a-b', refused],
    ['bytes=0-1,4-5', whole],
    ['lines=0-1', whole],
    ['bytes=2-3', '206 bytes 2-3/10 23', { 'If-Range': `${headers.get('etag')}` }],
    ['bytes=2-3', whole, { 'If-Range': `W/${headers.get('etag')}` }],
    ['bytes=2-3', whole, { 'If-Range': '"old"' }],
    ['bytes=2-3', '206 bytes 2-3/10 23', { 'If-Match': `"old", ${headers.get('etag')}` }],
    ['bytes=2-3', '206 bytes 2-3/10 23', { 'If-Match': '*' }],
    ['bytes=2-3', '412 null ', { 'If-Match': '"old"' }],
    ['bytes=2-3', '412 null ', { 'If-Match': `W/${headers.get('etag')}` }],
    ['bytes=2-3', '304 null ', { 'If-None-Match': '*' }],
  ] as const) {
    const response = await visitor.fetch('/digits.txt', { headers: { range, ...more } })
    const seen = `${response.status} ${response.headers.get('content-range')} ${await response.text()}`
    t.equal(seen, expected, range.slice(0, 20))
  }
  const first = { headers: { range: 'bytes=0-1' } }
  const head = await visitor.fetch('/digits.txt', { ...first, method: 'HEAD' })
  t.strictSame([head.status, head.headers.get('content-length'), head.body], [200, '10', null])
  t.equal((await visitor.fetch('/empty.css', first)).status, 200)
})

t.test('test() needs no built page, but a URL and a database', async t => {
  t.equal(await instanceWith(pathToFileURL(join(folder, 'missing')))('POST /login'), 'command')
  await t.rejects(instanceWith('./dist')('POST /login'), /write exactly assets: new URL/)
  const inMemory = { name: 'a', state: () => ({}), commands: {}, assets: pathToFileURL(folder) }
  t.throws(() => defineMachine(inMemory), /assets needs a state machine with a database/)
})
