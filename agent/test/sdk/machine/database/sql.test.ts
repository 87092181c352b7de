import { runInNewContext } from 'node:vm'
import Driver from 'better-sqlite3'
import t from 'tap'
import { runSlice, TOO_LONG } from '../../../../src/machines/process/time-limit.ts'
import { opened } from './opened.ts'

const TABLE = ['CREATE TABLE a (n UNIQUE); INSERT INTO a VALUES (1)']
const add = (db, n) => db.prepare('INSERT INTO a VALUES (?)').run(n).changes

t.test('nothing escapes the transaction or the file', async t => {
  const { command, rows } = opened(TABLE)
  const statements = [
    'COMMIT',
    '/* */ end',
    ';commit',
    'SELECT 1; COMMIT',
    'DELETE FROM a;\r\n;COMMIT;',
    'BEGIN',
    'ROLLBACK',
    'ROLLBACK TRANSACTION "to"',
    'CREATE TRIGGER b AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; END; END',
    "ATTACH ':memory:' AS b",
    'VACUUM',
    'CREATE TEMP TABLE b (n)',
    'CREATE TABLE IF NOT EXISTS "TEMP".b (n)',
    'CREATE VIRTUAL TABLE temp.b USING fts5(n)',
    'PRAGMA main.journal_mode = OFF',
    'PRAGMA wal_checkpoint',
    'EXPLAIN QUERY PLAN PRAGMA ignore_check_constraints = 1',
    'PRAGMA foreign_keys = OFF',
    'DROP TABLE _raft_timers',
  ]
  for (const sql of statements)
    for (const method of ['exec', 'prepare'])
      t.throws(() => command(db => [add(db, 2), db[method](sql)]), /is not allowed/, sql)
  t.throws(() => command(db => db.close()), /db.close\(\) is not allowed/)
  t.throws(() => command(db => db.prepare('SELECT 1').database.exec('COMMIT')), /not allowed/)
  t.strictSame(rows('SELECT n FROM a'), [1])
})

t.test('a command that fails leaves nothing', async t => {
  const { command, rows, machine } = opened(TABLE)
  const cases = [
    [() => Promise.resolve(), /must not be async/],
    [() => Number.NaN, /cannot be sent/],
    [() => 'x'.repeat(2 ** 24), /limit of 16 MiB/],
    [() => fetch('data:,'), /cannot fetch.*action/],
    [db => add(db, Number.NaN), /NaN/],
    [db => add(db, '😀'.slice(1)), /surrogate/],
    [(_, { reject }) => reject('Sold out'), /A-Z/],
    [(_, { reject }) => reject('A', { item: 1 }), /status, message, data/],
    [(_, { reject }) => reject('A', { status: 503 }), /400 to 499/],
    [(_, { after }) => after(1, 'read'), /no command or action "read"/],
    [(_, { after }) => after(Date.now(), 'write'), /up to 3660 days/],
    [(_, { after }) => after(1, 'write', 'x'.repeat(65_536)), /64 KiB/],
  ]
  for (const [fail, error] of cases)
    t.throws(() => command((db, context) => add(db, 2) && fail(db, context)), error)
  const endless = db => {
    add(db, 2)
    for (const _ of db.prepare('SELECT n FROM a').iterate()) for (;;);
  }
  t.equal(runSlice([endless], act => command(act)).failure.thrown, TOO_LONG)
  machine.recover()
  command(db => add(db, 3))
  t.strictSame(rows('SELECT n FROM a'), [1, 3])
  t.equal((await fetch('data:,')).status, 200)
})

t.test('an error that ends the transaction cannot be caught', async t => {
  const { command, rows, connection } = opened(TABLE)
  const goOnAfter = sql => db => {
    t.throws(() => db.prepare(sql).run())
    return add(db, 2)
  }
  t.equal(command(goOnAfter('INSERT OR ROLLBACK INTO a VALUES (1)')).code, 'CONSTRAINT_UNIQUE')
  connection.pragma('max_page_count = 20')
  t.throws(() => command(goOnAfter('INSERT INTO a VALUES (zeroblob(1e6))')), {
    code: 'SQLITE_FULL',
  })
  command(db => {
    t.throws(db.transaction(() => [add(db, 4), add(db, 1)]))
    db.exec('SAVEPOINT part; INSERT INTO a VALUES (5); ROLLBACK TO part')
    add(db, 3)
  })
  t.strictSame(rows('SELECT n FROM a'), [1, 3])
})

t.test('only a command writes, and what a handler keeps harms no other', async t => {
  const { command, query, machine, connection } = opened(TABLE)
  t.throws(() => query(db => db.prepare('DELETE FROM a RETURNING n').get()), /a query cannot write/)
  t.throws(() => query(db => db.exec('DELETE FROM a')), /a query cannot write/)
  t.throws(() => query(db => db.pragma('user_version = 1')), /a query cannot write/)
  const kept = {}
  command((db, { after }) => {
    const plucked = db.prepare('SELECT n FROM a').pluck()
    Object.assign(kept, { db, after, plucked, rows: plucked.iterate() })
    t.strictSame(db.prepare('SELECT n FROM a').raw().all(), [[1]])
  })
  const uses = [
    () => add(kept.db, 2),
    () => kept.plucked.get(),
    () => kept.rows.next(),
    () => kept.after(0, 'write'),
  ]
  for (const use of uses) t.throws(use, /only until/)
  t.strictSame(
    query(db => db.prepare('SELECT n FROM a').all()),
    [{ n: 1 }],
  )
  machine.attach(new Driver(connection.serialize()))
  connection.close()
  t.strictSame(
    query(() => kept.plucked.all()),
    [1],
  )
})

t.test('values stay exact', async t => {
  const { query } = opened([])
  query(db => {
    db.function('same', value => value)
    db.aggregate('added', { start: 0, step: (total, next) => total + next })
    for (const n of [5, 0.5, 2n ** 53n + 1n, 1e300, '😀', null, Buffer.of(1)])
      t.strictSame(db.prepare('SELECT ? AS a, same(:n) AS b').get([n], { n }), { a: n, b: n })
    t.strictSame(db.prepare("SELECT ? || '', added(2) || ''").raw().get(5), ['5', '2'])
    const bytes = 'Uint8Array.of(1, 2, 3, 4, 5, 6).buffer'
    for (const type of ['Float16Array', 'Uint16Array', 'DataView'].filter(n => n in globalThis)) {
      const view = runInNewContext(`new ${type}(${bytes}, 4)`)
      t.equal(db.prepare('SELECT hex(?)').pluck().get(view), '0506', type)
    }
    t.equal(db.prepare('SELECT ?').bind(5).safeIntegers().pluck().get(), 5n)
  })
})

t.test('a violated constraint is a rejection that names it', async t => {
  const { command } = opened([
    ...TABLE,
    `CREATE TABLE b (n INT NOT NULL CONSTRAINT positive CHECK (n > 0) REFERENCES a (n)) STRICT;
    CREATE TABLE c (n REFERENCES a (n) DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER kept BEFORE DELETE ON a BEGIN SELECT raise(ABORT, 'rows stay; commit'); END`,
  ])
  const cases = [
    ['INSERT INTO a VALUES (1)', 409, 'UNIQUE', /a\.n$/],
    ['INSERT INTO b VALUES (NULL)', 422, 'NOTNULL', /b\.n$/],
    ['INSERT INTO b VALUES (0)', 422, 'CHECK', /positive$/],
    ["INSERT INTO b VALUES ('x')", 422, 'DATATYPE', /b\.n$/],
    ['INSERT INTO b VALUES (2)', 409, 'FOREIGNKEY', /: b\(n\) REFERENCES a$/],
    ['INSERT OR IGNORE INTO c VALUES (2)', 409, 'FOREIGNKEY', /: c\(n\) REFERENCES a$/],
    ['DELETE FROM a', 422, 'TRIGGER', /rows stay/],
  ]
  for (const [sql, status, code, detail] of cases)
    t.match(
      command(db => db.prepare(`${sql} RETURNING n`).get()).problem,
      { status, code: `CONSTRAINT_${code}`, detail },
      sql,
    )
})

t.test('triggers, JSON and FTS5 work', async t => {
  const { command, query } = opened([
    ...TABLE,
    `CREATE VIRTUAL TABLE words USING fts5(text);
    CREATE TRIGGER copy AFTER INSERT ON a BEGIN INSERT INTO words VALUES (new.n ->> 'text'); END;`,
  ])
  command(db => add(db, '{"text":"green tea"}'))
  t.equal(
    query(db => db.prepare('SELECT text FROM words(?)').pluck().get('tea')),
    'green tea',
  )
})

t.test('a key keeps its result for a day', async t => {
  const { command, rows } = opened(TABLE)
  const DAY_MS = 86_400_000
  const details = { status: 409, message: 'no', data: [1] }
  const { problem } = command((db, { reject }) => add(db, 2) && reject('NO', details), {
    key: 'a',
  })
  t.strictSame(command(() => 1, { key: 'a', timeMs: DAY_MS - 1 }).problem, problem)
  t.strictSame(rows('SELECT n FROM a'), [1])
  t.equal(command(() => 1, { key: 'a', request: 1 }).code, 'KEY_REUSED')
  t.equal(
    command(() => 1, { key: 'a', timeMs: DAY_MS }),
    1,
  )
  t.equal(
    command(() => 2, { key: 'a', timeMs: DAY_MS }),
    1,
  )
  for (let n = 0; n < 40; n++) command(() => n, { key: `b${n}`, timeMs: 2 * DAY_MS })
  t.strictSame(rows('SELECT count(*) FROM _raft_results'), [40])
})

t.test("visitors' keys are apart from those of others", async t => {
  const { command } = opened(TABLE)
  const results = [false, true, false, true].map((isVisitor, at) =>
    command(() => at, { key: 'a', isVisitor }),
  )
  t.strictSame(results, [0, 1, 0, 1])
})

t.test("a copy of a query's context has the caller", async t => {
  t.equal(
    opened([]).query(
      (_, context) => ({ ...context }).caller,
      () => 'ann',
    ),
    'ann',
  )
})

t.test('the host learns whether a query has read its caller', async t => {
  const { query } = opened([])
  let reads = 0
  query(
    (_, { env }) => env,
    () => ++reads,
  )
  t.equal(
    query(
      (_, { caller }) => caller,
      () => ++reads,
    ),
    1,
  )
})

t.test("a timer does not change the author's last rowid", async t => {
  const { command, rows } = opened(TABLE)
  command((db, { after }) => {
    db.exec('INSERT INTO a (rowid, n) VALUES (50, 2)')
    after(1, 'write')
    db.exec('INSERT INTO a VALUES (last_insert_rowid())')
  })
  t.strictSame(rows('SELECT n FROM a'), [1, 2, 50])
  t.strictSame(rows('SELECT name FROM _raft_timers'), ['write'])
})

t.test('a statement still finds its rows after a stack overflow', async t => {
  const SQL = 'SELECT 1 AS n WHERE ?'
  for (const read of [
    (db, finds) => db.prepare(SQL).get(finds),
    (db, finds) => db.prepare(SQL).all(finds)[0],
    (db, finds) => [...db.prepare(SQL).iterate(finds)][0],
  ]) {
    const { query } = opened([])
    const walk = db => {
      try {
        walk(db)
      } finally {
        read(db, 1)
      }
    }
    t.throws(() => query(db => [read(db, 0), walk(db)]), { name: 'RangeError' })
    t.strictSame(
      query(db => read(db, 1)),
      { n: 1 },
      String(read),
    )
  }
})
