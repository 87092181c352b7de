import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Hono } from 'hono'
import { cors } from 'hono/cors'
import t from 'tap'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'

const folder = t.testdir({ 'index.html': 'page', 'app.js': 'code', news: { 'index.html': 'news' } })
const NAVIGATION = { Accept: 'text/html,*/*;q=0.8', 'Sec-Fetch-Mode': 'navigate' }
const VARY = 'Accept, Sec-Fetch-Mode'

function routes() {
  const inner = new Hono()
    .use(cors())
    .get('/report', c => c.text('inner report'))
    .onError((_, c) => c.text('failed', 500))
  return new Hono({ strict: false })
    .use(cors())
    .get('/orders/*', (_c, next) => next())
    .get('/api/report', c => c.text('report'))
    .get('/api/files/:id{[0-9]+}', (c, _next) => c.text('file'))
    .all('/api/any/*', c => c.text('any'))
    .post('/orders/:id', c => c.text('posted'))
    .get('/lots', c => c.text('never'))
    .route('/inner', inner)
    .notFound(c => c.text('no route', 404, { 'Cache-Control': 'max-age=60', Vary: 'Cookie' }))
}

function instanceWith(fields: object = {}) {
  return defineMachine({
    name: 'page',
    migrations: [],
    assets: pathToFileURL(folder),
    fallback: '/index.html',
    public: ['lots', 'news', 'add', '/'],
    authenticate: ({ headers }, { reject }) =>
      headers.stranger && reject('LOG_IN', { status: 401 }),
    commands: { add: () => 'added' },
    queries: { lots: () => 'lots', news: () => 'query', secret: () => 'secret' },
    routes,
    ...fields,
  }).test()
}

const visitorWith = (fields: object = {}) => instanceWith(fields).as({ isVisitor: true })
const visitor = visitorWith()

async function textOf(path: string, headers: object = NAVIGATION, at = visitor): Promise<string> {
  const response = await at.fetch(path, { headers: { ...headers } })
  const text = await response.text()
  return response.headers.get('content-type')?.includes('problem') ? `${response.status}` : text
}

t.test('a navigation gets a file, else a route, else the page', async t => {
  for (const [path, expected] of Object.entries({
    '/orders/7?tab=a': 'page',
    '/users/ann.b': 'page',
    '/%E9': 'page',
    '/lots': 'page',
    '/add': 'page',
    '/secret': 'page',
    '/inner/other': 'page',
    '/api/files/a': 'page',
    '/app.js': 'code',
    '/news/': 'news',
    '/api/report': 'report',
    '/api/report/': 'report',
    '/api/%72eport': 'report',
    '/api/files/1': 'file',
    '/api/any/thing': 'any',
    '/inner/report': 'inner report',
  })) {
    t.equal(await textOf(path), expected, path)
    const isPublic = ['page', 'code', 'news'].includes(expected)
    const signedOut = await textOf(path, { ...NAVIGATION, stranger: '1' })
    t.equal(signedOut, isPublic ? expected : '401', `${path}, signed out`)
  }
  const head = await visitor.fetch('/orders/7', { method: 'HEAD', headers: NAVIGATION })
  t.strictSame([head.status, head.headers.get('content-length'), head.body], [200, '4', null])
  const form = await visitor.fetch('/orders/7', { method: 'POST', headers: NAVIGATION })
  t.equal(await form.text(), 'posted')
})

t.test('nothing else gets the page', async t => {
  for (const [isNavigation, headers] of [
    [true, { Accept: 'text/html,application/xhtml+xml,*/*;q=0.8' }],
    [true, { Accept: 'text/html' }],
    [true, { 'Sec-Fetch-Mode': 'navigate' }],
    [false, {}],
    [true, { Accept: 'text/html,application/xhtml+xml', 'Sec-Fetch-Mode': 'same-origin' }],
    [false, { Accept: '*/*', 'Sec-Fetch-Mode': 'same-origin' }],
    [false, { Accept: 'text/html, image/gif, image/jpeg, */*; q=0.2' }],
    [false, { Accept: '*/*' }],
    [false, { Accept: 'application/json, text/html' }],
    [false, { Accept: 'text/html;q=0, */*' }],
    [false, { Accept: 'text/html', 'Sec-Fetch-Mode': 'cors' }],
    [false, { Accept: '*/*', 'Sec-Fetch-Mode': 'no-cors' }],
    [false, { ...NAVIGATION, 'X-Auth-Request-Redirect': 'https://a.example/' }],
  ] as const) {
    const seen = [await textOf('/old.js', headers), await textOf('/lots', headers)]
    const expected = isNavigation ? ['page', 'page'] : ['no route', '"lots"\n']
    t.strictSame(seen, expected, JSON.stringify(headers))
  }
})

t.test('both responses of a path tell caches what decides', async t => {
  const varyOf = async (path: string, headers = {}, at = visitor) =>
    (await at.fetch(path, { headers })).headers.get('vary')
  for (const path of ['/lots', '/news', '/orders/7'])
    t.equal(await varyOf(path, NAVIGATION), VARY, path)
  t.equal(await varyOf('/orders/7', { ...NAVIGATION, 'If-None-Match': '*' }), VARY, '304')
  t.equal(await varyOf('/lots'), VARY)
  t.equal(await varyOf('/orders/7'), `Cookie, ${VARY}`)
  t.equal(await varyOf('/orders/7', {}, visitorWith({ routes: undefined, public: [] })), VARY)
  for (const path of ['/app.js', '/api/report'])
    t.strictSame([await varyOf(path), await varyOf(path, NAVIGATION)], [null, null], path)
})

t.test('what is not public does not exist for a visitor, but for a client', async t => {
  t.equal(await textOf('/api/report', NAVIGATION, visitorWith({ public: [] })), 'page')
  const client = instanceWith({ public: [] })
  t.equal(await textOf('/api/report', NAVIGATION, client), 'report')
  t.equal(await textOf('/secret', NAVIGATION, client), '"secret"\n')
  t.equal(await textOf('/orders/7', NAVIGATION, client), 'page')
})

t.test('without the field, a navigation is a request like any other', async t => {
  const plain = visitorWith({ fallback: undefined })
  t.equal(await textOf('/orders/7', NAVIGATION, plain), 'no route')
  t.equal(await textOf('/lots', NAVIGATION, plain), '"lots"\n')
  t.equal((await plain.fetch('/lots')).headers.get('vary'), null)
})

t.test('it must name a file of assets', async t => {
  const add = async (fields: object) => instanceWith(fields)('POST /add')
  for (const [fields, error] of [
    [{ fallback: 'index.html' }, /must be a path such as "\/index.html", but is "index.html"/],
    [{ fallback: true }, /fallback must be a path/],
    [{ fallback: '/dist/index.html' }, /"\/dist\/index.html", but assets has no such file/],
    [{ fallback: '/' }, /no such file/],
    [{ assets: undefined }, /fallback needs assets/],
  ] as const)
    await t.rejects(add(fields), error)
  t.equal(await add({ assets: pathToFileURL(join(folder, 'unbuilt')) }), 'added')
  const inMemory = { name: 'a', state: () => ({}), commands: {}, fallback: '/index.html' }
  t.throws(() => defineMachine(inMemory), /fallback needs a state machine with a database/)
})
