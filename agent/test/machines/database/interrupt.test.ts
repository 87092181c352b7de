// tier: rest

/** The time limit ends a SQL statement, and the connection and the other commands of the batch are unharmed. */
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import Database from 'better-sqlite3'
import t from 'tap'
import { temporaryDirectory } from '../../../src/lib/os/temporary-directory.ts'
import { canInterrupt, interruptOf } from '../../../src/machines/process/database/interrupt.ts'
import { TOO_LONG } from '../../../src/machines/process/time-limit.ts'
import { encodeCall } from '../../../src/sdk/machine/operations.ts'
import { Node, Store } from './world.ts'

if (!canInterrupt()) throw new Error('this test needs a build with a C compiler')

const NUMBERS = 'WITH RECURSIVE d(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM d)'
const COUNT = `db.prepare('${NUMBERS} SELECT count(*) FROM d').get()`
const INSERT = `db.exec('${NUMBERS} INSERT INTO items (n) SELECT 2 FROM d WHERE n % 9999 = 1')`
const ADD = `db.exec('INSERT INTO items (n) VALUES (1)')`

const root = temporaryDirectory()
const store = await Store.deployed(join(root, 'first'))
const node = new Node(store, join(root, 'node'))
t.teardown(async () => {
  node.copy.close()
  await store.close()
})
await node.catchUp()

t.test('queries', async t => {
  for (const code of [
    `for (;;) try { ${COUNT} } catch {}`,
    `db.prepare('VALUES (1), (2)').iterate().next(); [...db.prepare('${NUMBERS} SELECT n FROM d WHERE n = 1').iterate()]`,
    `db.function('same', n => n).prepare('${NUMBERS} SELECT max(same(n)) FROM d').get()`,
    `db.function('spin', () => { for (;;); }).prepare('SELECT spin()').get()`,
  ]) {
    const outcomes = node.state.query([{ bytes: encodeCall('read', { code }) }])
    t.strictSame(outcomes, [{ thrown: TOO_LONG }], code)
    t.equal(await node.query('SELECT count(*) FROM items'), '[[0]]')
  }
})

t.test('each command between slow ones takes effect once', async t => {
  const codes = [
    ADD,
    INSERT,
    ADD,
    `${ADD}; try { ${COUNT} } catch {}`,
    `try { db.transaction(() => ${INSERT})() } catch { ${ADD} }`,
    ADD,
  ]
  const waiting = codes.map(code => ({ bytes: encodeCall('write', { code }), idempotency: null }))
  const outcomes: unknown[] = []
  while (outcomes.length < codes.length) {
    const ran = node.state.run(waiting.slice(outcomes.length))
    t.not(ran.outcomes.length, 0, 'no command waits for a second slow one')
    node.state.confirm((await node.append({ ...ran, after: node.view.sequence })) as number)
    outcomes.push(...ran.outcomes.map(each => ('thrown' in each ? each.thrown : each.kind)))
  }
  t.strictSame(
    outcomes,
    codes.map(code => (code === ADD ? 'done' : TOO_LONG)),
  )
  node.kill(new Map())
  t.equal(await node.query('SELECT n FROM items'), '[[1],[1],[1]]')
  t.equal(node.copy.reader().pragma('integrity_check', { simple: true }), 'ok')
})

t.test('an author cannot stop the timer', async t => {
  await t.rejects(node.query('SELECT interrupt_after(0)'), /no such function/)
})

t.test('the timer reaches neither a later statement nor a closed connection', async t => {
  for (let round = 0; round < 30; round++) {
    const db = new Database(':memory:')
    const interrupt = interruptOf(db)
    interrupt?.after(1)
    t.throws(() => db.exec(`${NUMBERS} SELECT count(*) FROM d`), { code: 'SQLITE_INTERRUPT' })
    interrupt?.after(1)
    await pause(1)
    interrupt?.cancel()
    t.equal(db.prepare(`${NUMBERS} SELECT n FROM d WHERE n = 99999`).pluck().get(), 99999)
    interrupt?.after(1)
    db.close()
    await pause(2)
    interrupt?.cancel()
  }
})
