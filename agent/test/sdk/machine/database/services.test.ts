/** State machines with a database, through `test()`. */
import { mock } from 'node:test'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import { Hono } from 'hono'
import { bodyLimit } from 'hono/body-limit'
import t from 'tap'
import { z } from 'zod'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'

function started({ commands = {}, ...more } = {}) {
  return defineMachine({
    name: 'notes',
    migrations: ['CREATE TABLE notes (text UNIQUE)'],
    commands: {
      add: (db, text) => db.prepare('INSERT INTO notes VALUES (?)').run(text).lastInsertRowid,
      clear: db => db.prepare('DELETE FROM notes').run(),
      later: (_, timer, { after }) => after(...timer),
      cancel: (_, id, { cancel }) => cancel(id),
      refuse(db, _, { after, reject }) {
        this.add(db, 'half')
        after(0, 'add', 'never')
        reject('SOLD_OUT', { status: 429, message: 'no jam', data: { item: 'jam' } })
      },
      ...commands,
    },
    queries: {
      all: db => db.prepare('SELECT text FROM notes ORDER BY rowid').pluck().all(),
      me: (_, __, { caller, reject }) => caller.auth ?? reject('LOG_IN', { status: 401 }),
    },
    ...more,
  }).test({ env: { SECRET: 'made up' } })
}

t.test('mistakes in the definition are named', async t => {
  const cases = [
    [{ state: () => ({}) }, /either migrations or state/],
    [{ name: 'Notes' }, /the name "Notes"/],
    [{ migrations: 'CREATE' }, /must be a list/],
    [{ action: {} }, /"action" is unknown/],
    [{ actions: { add() {} } }, /both an action and a command/],
    [{ public: ['ad'] }, /public has "ad"/],
    [{ public: ['/:id'], routes: () => new Hono() }, /pattern/],
    [{ routes: new Hono() }, /routes must be a function/],
    [{ routes() {} }, /must return a Hono app/],
  ]
  for (const [mistake, error] of cases) await t.rejects(started(mistake)('GET /all'), error)
})

t.test('a rejection undoes rows and timers, and reaches the client', async t => {
  const call = started()
  await t.rejects(call('POST /refuse'), {
    status: 429,
    code: 'SOLD_OUT',
    message: 'no jam',
    data: { item: 'jam' },
  })
  await t.rejects(call('GET /me'), { status: 401, code: 'LOG_IN' })
  await call.advance(1)
  t.strictSame(await call('GET /all'), [])
})

t.test('a retry gets its first response, whatever the schema says by then', async t => {
  let isOpen = true
  const call = started({ schemas: { add: z.string().refine(() => isOpen) } })
  const add = key => call('POST /add', { json: key, idempotencyKey: key })
  t.equal(await add('a'), 1)
  isOpen = false
  t.equal(await add('a'), 1)
  await t.rejects(add('b'), { status: 400 })
  isOpen = true
  t.equal(await add('b'), 2)
})

t.test('timers run once, in order and not early', async t => {
  const call = started({ schemas: { add: z.string().default('default') } })
  const later = (...json) => call('POST /later', { json })
  await later(10, 'later', [20, 'add'])
  const id = await later(20, 'add', 'a')
  await later(20, 'add', 'b')
  await later(5, 'refuse')
  t.equal(await call('POST /cancel', { json: await later(1, 'add', 'cancelled') }), true)
  await call.advance(19)
  t.strictSame(await call('GET /all'), [])
  await call.advance(11)
  t.strictSame(await call('GET /all'), ['a', 'b', 'default'])
  t.equal(await call('POST /cancel', { json: id }), false)
  await t.resolves(call.advance(3_600_000))
})

t.test("a timer's schema does not let later timers overtake it", async t => {
  const checked = (db, text) => void db.prepare('INSERT INTO notes VALUES (?)').run(text)
  const withSchema = async (schema, text = 'a') => {
    const call = started({ commands: { checked }, schemas: { checked: schema } })
    await call('POST /later', { json: [0, 'checked', text] })
    await call('POST /later', { json: [0, 'add', 'b'] })
    return call
  }
  for (const schema of [z.string(), z.string().refine(() => pause(20, true))]) {
    const call = await withSchema(schema)
    await call.advance(0)
    t.strictSame(await call('GET /all'), ['a', 'b'])
  }
  const refused = await withSchema(z.number())
  await t.rejects(refused.advance(0), { code: 'BAD_BODY' })
  t.strictSame(await refused('GET /all'), ['b'], 'one that is refused steps aside')

  let accept = () => {}
  const validate = value =>
    new Promise(resolve => {
      accept = () => resolve({ value })
    })
  const hanging = await withSchema({ '~standard': { validate } })
  mock.timers.enable({ apis: ['setTimeout'] })
  const advanced = hanging.advance(0)
  await nextTurn()
  mock.timers.tick(5_000)
  mock.timers.reset()
  await nextTurn()
  accept()
  await advanced
  t.strictSame(await hanging('GET /all'), ['b', 'a'], 'so does one that hangs')
})

t.test('a timer that fails is tried again with a backoff, and holds up no other', async t => {
  const call = started()
  for (const text of ['a', 'a', 'b']) await call('POST /later', { json: [0, 'add', text] })
  await t.rejects(call.advance(3_000), /UNIQUE/)
  t.strictSame(await call('GET /all'), ['a', 'b'])
  await call('POST /clear')
  await call.advance(3_999)
  t.strictSame(await call('GET /all'), [])
  await call.advance(1)
  t.strictSame(await call('GET /all'), ['a'])
})

t.test('an action is repeated with its id, and calls its state machine', async t => {
  const send = async ({ to }, { id, attempt, env, commands, queries }) => {
    await commands.add(`${id} ${attempt} ${to} ${env.SECRET}`)
    if ((await queries.all()).length < 2) await commands.refuse()
  }
  const call = started({ actions: { send } })
  const id = await call('POST /later', { json: [0, 'send', { to: 'ann' }] })
  await t.rejects(call.advance(60_000), { code: 'SOLD_OUT' })
  t.strictSame(await call('GET /all'), [`${id} 1 ann made up`, `${id} 2 ann made up`])
  await t.rejects(call('POST /send'), { status: 404 })
})

t.test('32 new actions run at once, for 30 s at most', async t => {
  const contexts = []
  const hang = (_, context) => contexts.push(context) > 32 || new Promise(() => {})
  const call = started({ actions: { hang } })
  for (let n = 0; n < 40; n++) await call('POST /later', { json: [0, 'hang'] })
  mock.timers.enable({ apis: ['setTimeout'] })
  const advanced = call.advance(0)
  await new Promise(setImmediate)
  t.equal(contexts.length, 32)
  mock.timers.tick(30_000)
  mock.timers.reset()
  await t.rejects(advanced, /time limit of 30 s/)
  t.equal(contexts.length, 40)
  await t.rejects(contexts[0].commands.add('late'), /time limit/)
})

t.test('actionTimeoutMs raises that limit up to ten minutes', async t => {
  const signals = []
  const hang = (_, { signal }) => signals.push(signal) && new Promise(() => {})
  const call = started({ actions: { hang }, actionTimeoutMs: 600_000 })
  await call('POST /later', { json: [0, 'hang'] })
  mock.timers.enable({ apis: ['setTimeout'] })
  const advanced = call.advance(0)
  await new Promise(setImmediate)
  mock.timers.tick(599_999)
  t.equal(signals[0].aborted, false)
  mock.timers.tick(1)
  mock.timers.reset()
  await t.rejects(advanced, /time limit of 600 s/)
  for (const actionTimeoutMs of [600_001, 0, -1, Number.NaN, '60s', null])
    await t.rejects(started({ actionTimeoutMs })('GET /all'), /actionTimeoutMs .* from 1 to 600000/)
})

t.test('routes call commands, and visitors reach only what is public', async t => {
  const call = started({
    schemas: { add: z.string().max(5) },
    public: ['me', '/open'],
    authenticate: async ({ headers }) => headers['x-name'],
    routes: ({ commands, queries, caller }) =>
      new Hono()
        .use(bodyLimit({ maxSize: 100 }))
        .all('/open/add/:text', async c => c.json(await commands.add(c, c.req.param('text'))))
        .get('/open/me', async c => c.json([c.req.url, caller(c).auth, await queries.me(c)]))
        .get('/open/quota', c => commands.refuse(c))
        .get('*', c => c.text('private')),
  })
  const visitor = call.as({ isVisitor: true, headers: { 'X-Name': 'ann' } })
  const url = 'https://a.example/open/me'
  t.strictSame(await (await visitor.fetch(url)).json(), [url, 'ann', 'ann'])
  t.equal(await call.as({ auth: 'bob' })('GET /me'), 'bob')
  const keyed = { headers: { 'Idempotency-Key': 'k' } }
  const posted = { ...keyed, method: 'POST', body: 'x' }
  const cases = [
    ['/open/add/a', 200, keyed],
    ['/open/add/a', 409, keyed],
    ['/open/add/b', 200, posted],
    ['/open/add/b', 200, posted],
    ['/open/add/too-long', 400],
    ['/open/quota', 429],
    ['/me', 200],
    ['/all', 404],
    ['/opener', 404],
    ['/', 404],
  ]
  for (const [path, status, init] of cases)
    t.equal((await visitor.fetch(path, init)).status, status, path)
  t.equal(await (await call.fetch('/opener')).text(), 'private')
  t.strictSame(await call('GET /all'), ['a', 'b'])
})

t.test('?token= is an argument, unless authenticate reads that of a visitor', async t => {
  const reads = (_, { urlToken }) => urlToken
  const queries = { me: (_, args = 'default', { caller }) => [caller.auth, args] }
  for (const [authenticate, isVisitor, search, expected] of [
    [reads, true, '?token=a%2Bb&x=1+2', ['a+b', { x: '1 2' }]],
    [reads, true, '?token=a&token=b', ['a', 'default']],
    [reads, true, '?x=1', [null, { x: '1' }]],
    [reads, false, '?token=a', [null, { token: 'a' }]],
    [(_, { env }) => env.SECRET, true, '?token=a', ['made up', { token: 'a' }]],
    [(_, { ...copy }) => copy.env.SECRET, true, '?token=a', ['made up', { token: 'a' }]],
  ]) {
    const call = started({ public: ['me'], authenticate, queries }).as({ isVisitor })
    t.strictSame(await (await call.fetch(`/me${search}`)).json(), expected, search)
  }
})

t.test('advance waits for waitUntil, and throws its error', async t => {
  const printed = t.capture(process.stderr, 'write')
  const call = started({
    routes: ({ commands }) =>
      new Hono().get('/add/:text', c => {
        const later = new Promise(setImmediate)
        c.executionCtx.passThroughOnException()
        c.executionCtx.waitUntil(later.then(() => commands.add(c, c.req.param('text'))))
        return c.text('accepted')
      }),
  })
  t.equal(await call('GET /add/a'), 'accepted')
  await call.advance(0)
  t.strictSame(await call('GET /all'), ['a'])
  t.equal(await call('GET /add/a'), 'accepted')
  await t.rejects(call.advance(0), { code: 'CONSTRAINT_UNIQUE' })
  t.equal(printed().length, 1)
  await t.resolves(call.advance(0))
})
