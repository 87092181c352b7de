/** Idempotency keys outlive long results, and the pages of both are counted. */
import Driver from 'better-sqlite3'
import { Hono } from 'hono'
import t from 'tap'
import { refusalOf } from '../../../../src/sdk/client/errors.ts'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'
import { DATABASE_WITHOUT_QUEUES } from '../../../machines/old-formats.ts'
import { longTest } from '../../../tier.ts'
import { opened } from './opened.ts'

/** The table has the name of the one with which SQLite counts pages. */
const TABLE = ['CREATE TABLE dbstat (n)']
const text = length => () => 'x'.repeat(length)
const rejected =
  length =>
  (_, { reject }) =>
    reject('NO', { status: 404, data: 'x'.repeat(length) })
const again = () => 'ran again'

function flood({ command }, length, options = {}) {
  for (let n = 0; n < 52e6 / length + 1; n++)
    command(text(length), { key: `flood${n}`, ...options })
}

function otherPages({ rows, machine }) {
  return rows('PRAGMA page_count')[0] - rows('PRAGMA freelist_count')[0] - machine.resultSpace.pages
}

t.test('long results push out only results of their own queue, and no key', async t => {
  const firsts = [
    text(500),
    text(2000),
    text(20_000),
    rejected(9),
    rejected(2000),
    rejected(60_000),
  ]
  // The length of the flood's results, whether a visitor sends it, and what each retry gets.
  for (const [length, isVisitor, expected] of [
    [4e6, false, [500, 2000, '410 RESULT_DROPPED', 9, 2000, '404 NO']],
    [16_000, false, [500, '410 RESULT_DROPPED', 20_000, 9, '404 NO', 60_000]],
    [4e6, true, [500, 2000, 20_000, 9, 2000, 60_000]],
  ]) {
    const subject = opened(TABLE)
    const before = otherPages(subject)
    for (const [at, act] of firsts.entries()) subject.command(act, { key: `k${at}` })
    flood(subject, length, { isVisitor })
    const retries = firsts.map((_, at) => subject.command(again, { key: `k${at}` }))
    t.strictSame(
      retries.map(got => (got.data ?? got).length ?? `${got.status} ${got.code}`),
      expected,
    )
    t.equal(subject.command(again, { key: 'k2', request: 1 }).code, 'KEY_REUSED')
    t.equal(subject.command(again, { key: 'k2', timeMs: 86_400_000 }), again())
    t.equal(otherPages(subject), before)
  }
})

t.test('a result can be recalled without a write', async t => {
  const { command, machine, rows } = opened(TABLE)
  command(text(3), { key: 'k' })
  const changes = rows('SELECT total_changes()')
  const recall = (key, request = 0) =>
    machine.recall({ idempotency: { key, requestHash: Buffer.alloc(32, request) } }, 0)
  t.equal(JSON.parse(recall('k').value), 'xxx')
  t.equal(recall('k', 1).code, 'KEY_REUSED')
  t.equal(recall('other'), null)
  t.strictSame(rows('SELECT total_changes()'), changes)
})

longTest('the newest 100,000 keys stay, and dropped results free their pages', async t => {
  const subject = opened(TABLE)
  for (let n = 0; n < 100_100; n++) subject.command(text(n < 40_000 ? 3500 : 1), { key: `k${n}` })
  t.equal(subject.command(again, { key: 'k100' }).code, 'RESULT_DROPPED')
  t.equal(subject.command(again, { key: 'k0' }), again())
  t.ok(
    subject.machine.resultSpace.pages * 4096 < 80e6,
    `${subject.machine.resultSpace.pages} pages`,
  )
})

t.test('results from before the queues stay and are counted, also in an export', async t => {
  const empty = otherPages(opened(TABLE))
  const subject = opened(TABLE, new Driver(DATABASE_WITHOUT_QUEUES), null)
  t.strictSame(subject.rows("SELECT 1 FROM sqlite_schema WHERE name = '_raft_result_pages'"), [])
  t.equal(subject.command(again, { key: 'old' }).length, 1e5)
  t.ok(otherPages(subject) <= empty)
  flood(subject, 4e6)
  const imported = opened(TABLE, new Driver(subject.connection.exec('VACUUM').serialize()))
  t.equal(otherPages(imported), empty)
  t.equal(imported.command(again, { key: 'old' }).length, 1e5)
  t.equal(imported.command(again, { key: 'flood0' }).code, 'RESULT_DROPPED')
})

t.test('in test(), a route cannot undo a command whose result was dropped', async t => {
  const ran = []
  const call = defineMachine({
    name: 'shop',
    migrations: TABLE,
    commands: {
      note: text(13e6),
      pay: () => ran.push('pay') && text(1e5)(),
      refund: () => ran.push('refund'),
    },
    routes: ({ commands }) =>
      new Hono().post('/', async c =>
        c.json(await commands.pay(c).catch(() => commands.refund(c))),
      ),
  }).test()
  await call('POST /', { idempotencyKey: 'order' })
  for (const idempotencyKey of 'abcd') await call('POST /note', { idempotencyKey })
  await t.rejects(call('POST /', { idempotencyKey: 'order' }), {
    status: 410,
    message: /took effect/,
  })
  t.strictSame(ran, ['pay'])
})

t.test('the client does not say that such a command has had no effect', async t => {
  const body = Buffer.from('{"code":"RESULT_DROPPED","detail":"gone"}')
  const headers = { 'content-type': 'application/problem+json' }
  t.equal(refusalOf({ status: 410, headers, body, inDoubt: false }).inDoubt, true)
})
