/** A route that is repeated with its `Idempotency-Key`, and calls other commands than before. */
import { Hono } from 'hono'
import t from 'tap'
import { z } from 'zod'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'
import { CommandKeys } from '../../../../src/sdk/machine/contract/command-keys.ts'

/**
 * In a request, `a b` calls two commands in turn, and `a+b` at once. Each returns its row's number. The route catches the
 * errors of `no` (rejected), `bug` (throws), `once` (throws at first) and `invalid` (refused by the schema), and shows `-`.
 */
function started() {
  let hasThrown = false
  const caught = error => (error.code === 'KEY_REUSED' ? Promise.reject(error) : '-')
  const call = defineMachine({
    name: 'words',
    migrations: ['CREATE TABLE words (word)'],
    schemas: { add: z.string().max(4) },
    commands: {
      add(db, word, { reject }) {
        if (word === 'no') reject('NO')
        if (word === 'bug' || (word === 'once' && !hasThrown)) {
          hasThrown = true
          throw new Error('a bug')
        }
        return db.prepare('INSERT INTO words VALUES (?)').run(word).lastInsertRowid
      },
    },
    queries: { all: db => db.prepare('SELECT word FROM words').pluck().all().join(' ') },
    routes: ({ commands }) =>
      new Hono().post('/', async c => {
        const results = []
        for (const step of (await c.req.json()).split(' ')) {
          const calls = step.split('+').map(word => commands.add(c, word).catch(caught))
          results.push(...(await Promise.all(calls)))
        }
        return c.json(results.join(' '))
      }),
  }).test()
  return { call, send: json => call('POST /', { json, idempotencyKey: 'key' }) }
}

t.test('each command gets the next stored result with its hash', async t => {
  // The first request, its repetition, the response to that, and the rows.
  const cases = [
    ['a b', 'a b', '1 2', 'a b'],
    ['a b', 'b', '2', 'a b'],
    ['a b c d', 'b d', '2 4', 'a b c d'],
    ['a', 'a b', '1 2', 'a b'],
    ['a b', 'b c', '2 3', 'a b c'],
    ['a', 'b', 422, 'a'],
    ['a b', 'x b', 422, 'a b'],
    ['a b', 'a x b', 422, 'a b'],
    ['a b', 'a+x+y', 422, 'a b'],
    ['a b b', 'b b b', '2 3 4', 'a b b b'],
    ['a b c a', 'b a', '2 4', 'a b c a'],
    ['a+b+c', 'b+c', '2 3', 'a b c'],
    ['a+b+c', 'c+a+b d', '3 1 2 4', 'a b c d'],
    ['a no b', 'no b', '- 2', 'a b'],
    ['no b', 'b', '1', 'b'],
    ['bug b', 'bug b', '- 1', 'b'],
    ['bug b', 'b', '1', 'b'],
    ['a invalid b', 'a invalid b', '1 - 2', 'a b'],
    ['a invalid b', 'b', '2', 'a b'],
    ['a+once+b', 'a+once+b', '1 3 2', 'a b once'],
    ['a once', 'a once', '1 2', 'a once'],
    ['a once b', 'a once b', '1 - 2', 'a b'],
    ['a once no', 'a once no', '1 - -', 'a'],
    ['a once bug', 'a once bug', '1 2 -', 'a once'],
    ['once+a b', 'once+a b', '- 1 2', 'a b'],
    ['once once b', 'once b', '1 2', 'once b'],
    ['once+a once', 'once+a', '2 1', 'a once'],
    ['bug bug b', 'bug bug b', '- - 1', 'b'],
    ['once a once', 'once a once', '- 1 2', 'a once'],
    ['a once b', 'once', '-', 'a b'],
    [`a ${'bug '.repeat(16)}b`, 'b', '2', 'a b'],
  ]
  for (const [first, repeated, response, rows] of cases) {
    const { call, send } = started()
    await send(first)
    const repeat = () => send(repeated).catch(error => error.status)
    const seen = [await repeat(), await repeat(), await call('GET /all')]
    t.strictSame(seen, [response, response, rows], `${first}, and then ${repeated}`)
  }
})

t.test('attempts that overlap run each command once', async t => {
  const { call, send } = started()
  await send('a b')
  const responses = await Promise.all(['a b c d', 'b c d', 'a b d'].map(send))
  t.strictSame(responses, ['1 2 3 4', '2 3 4', '1 2 4'])
  t.equal(await call('GET /all'), 'a b c d')
})

t.test("a direct call with a route's key is another request", async t => {
  const { call, send } = started()
  await send('a b')
  await t.rejects(call('POST /add', { json: 'b', idempotencyKey: 'key' }), {
    status: 422,
    code: 'KEY_REUSED',
    message: /the earlier request may have taken effect/,
  })
})

t.test("a route that stores its error's message gets the first results in a retry", async t => {
  let runs = 0
  const call = defineMachine({
    name: 'orders',
    migrations: ['CREATE TABLE failures (message)'],
    commands: {
      charge() {
        throw new Error(`attempt ${++runs} has failed`)
      },
      note: (db, message) =>
        db.prepare('INSERT INTO failures VALUES (?)').run(message).lastInsertRowid,
    },
    routes: ({ commands }) =>
      new Hono().post('/', async c =>
        c.json(await commands.charge(c).catch(error => commands.note(c, error.message))),
      ),
  }).test()
  const send = () => call('POST /', { idempotencyKey: 'key' })
  t.strictSame([await send(), await send(), runs], [1, 1, 1])
})

t.test('the stored form of keys never changes, also when a batch runs again', async t => {
  const keys = new CommandKeys('key')
  keys.allowSkipping()
  const batch = [keys.next(Uint8Array.of(1)), keys.next(Uint8Array.of(1))]
  for (const command of [...batch, ...batch]) command.locate(() => null)
  t.strictSame(
    batch.map(({ key }) => key),
    ['key', 'LHDhK3oGRvkiefQnx7OOczTY5Tic_xZ6HcMOc_gmtoM#1'],
  )
})

t.test('a batch runs nothing after a refused command', async t => {
  const keys = new CommandKeys('key')
  keys.allowSkipping()
  const batch = [keys.next(Uint8Array.of(1)), keys.next(Uint8Array.of(2))]
  for (const command of batch)
    command.locate(key => (key === 'key' ? { requestHash: Buffer.alloc(32), hasRun: true } : null))
  t.strictSame(
    batch.map(({ key }) => key),
    ['key', 'key'],
  )
})

function runsOfOneRequest() {
  const stored = new Map()
  const run = (...commands) => {
    const keys = new CommandKeys('key')
    keys.allowSkipping()
    return commands.map(byte => keys.next(Uint8Array.of(byte)))
  }
  const locate = command => command.locate(key => stored.get(key) ?? null) ?? command.key
  const store = command =>
    stored.set(locate(command), { requestHash: command.requestHash, hasRun: true })
  return { run, locate, store }
}

t.test('a command finds its result where a command of this run has failed', async t => {
  const { run, locate, store } = runsOfOneRequest()
  const [failing, alsoFailing, mail] = run(1, 2, 3)
  const [otherMail] = run(3)
  for (const command of [failing, alsoFailing]) locate(command)
  store(otherMail)
  t.equal(locate(mail), otherMail.key)
})

t.test('a command that runs again finds the result that another run has stored since', async t => {
  const { run, locate, store } = runsOfOneRequest()
  const [charge, mail] = run(1, 2)
  const first = locate(charge)
  store(mail)
  const [otherMail, otherCharge] = run(2, 1)
  t.equal(locate(otherMail), mail.key)
  store(otherCharge)
  t.not(otherCharge.key, first)
  t.equal(locate(charge), otherCharge.key)
})

t.test('a new request looks up no free positions', async t => {
  const keys = new CommandKeys('key')
  keys.allowSkipping()
  const asked = new Set()
  const storedHashOf = key => {
    asked.add(key)
    return null
  }
  keys.next(Uint8Array.of(1)).locate(storedHashOf, () => false)
  t.strictSame([...asked], ['key'])
})
