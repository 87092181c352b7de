import { readFileSync } from 'node:fs'
import Database from 'better-sqlite3'
import t from 'tap'
import { SqlClock } from '../../../src/machines/process/database/sql-clock.ts'
import { Session } from '../../../src/sdk/machine/database/session.ts'
import { idsOfAction } from '../../../src/sdk/machine/database/timer-ids.ts'
import { TIMERS_SCHEMA } from '../../../src/sdk/machine/database/timers.ts'

const TIME = '2031-05-06 07:08:09'

/** A connection on a host whose clock is off by `host.offsetMs`, in a cluster whose time is `TIME` and 250 ms. */
function connect(schema = '', db = new Database(':memory:')) {
  const host = { offsetMs: 7_200_000, clusterMs: Date.parse(`${TIME}.250Z`) }
  const clock = new SqlClock({ ms: () => host.clusterMs, hostOffsetMs: () => host.offsetMs })
  db.exec(schema)
  const rewriting = {
    prepare: sql => db.prepare(clock.rewrite(db, sql)),
    exec: sql => db.exec(clock.rewrite(db, sql)),
  }
  return { host, clock, db: rewriting, set: () => clock.set(db) }
}

t.test("every way to say 'now' gives the cluster's time", async t => {
  const { db, set } = connect()
  set()
  const FORMS = [
    ['CURRENT_TIMESTAMP', TIME],
    ['CURRENT_DATE', '2031-05-06'],
    ['CURRENT_TIME', '07:08:09'],
    ['datetime()', TIME],
    ["datetime(iif(1, 'now', NULL))", TIME],
    ["datetime(iif('now', NULL, 'now'))", TIME],
    ["datetime(CASE 'now' WHEN lower('NOW') THEN'now' END)", TIME],
    ["datetime(CASE WHEN 0 THEN NULL ELSE 'now' END)", TIME],
    ["datetime(coalesce(NULL, ('now')))", TIME],
    [`"DateTime" ( /* a */ 'now' -- b\n)`, TIME],
    ["date(datetime(unixepoch(), 'unixepoch'))", '2031-05-06'],
    ["datetime('NOW', '+1 day', 'start of day')", '2031-05-07 00:00:00'],
    ["datetime('now', 'utc')", TIME],
    ["date('now')", '2031-05-06'],
    ["time('subsec')", '07:08:09.250'],
    ['unixepoch()', 1_935_817_689],
    ["unixepoch('subsec')", 1_935_817_689.25],
    ["strftime('%Y')", '2031'],
    ["strftime('%H:%M:%f', 'now')", '07:08:09.250'],
    ["julianday('now') - julianday('2031-05-05 07:08:09.250')", 1],
    ["timediff('now', '2031-05-06')", '+0000-00-00 07:08:09.250'],
  ] as const
  for (const [sql, expected] of FORMS)
    t.strictSame(db.prepare(`SELECT ${sql}`).get(), { [sql]: expected }, sql)
  t.equal(db.prepare('SELECT datetime(?)').pluck().get('Now'), TIME)
  t.strictSame(
    db.prepare("SELECT 0 + date(), date(), 'now', date(now) AS d FROM (SELECT 0 AS now)").get(),
    {
      '0 + date()': 2031,
      'date()': '2031-05-06',
      "'now'": 'now',
      d: '-4713-11-24',
    },
  )
})

t.test("other times give SQLite's own values and types", async t => {
  const { db, set } = connect()
  set()
  const CALLS = [
    "datetime(86400, 'unixepoch')",
    'date(2460000.5)',
    "julianday('2020-01-01 12:00')",
    "unixepoch('2020-01-01')",
    'date(NULL)',
    "date('nonsense')",
    'strftime()',
    "strftime('now', '2020-01-01')",
  ]
  for (const call of CALLS) {
    const sql = `SELECT ${call} AS value, typeof(${call}) AS type`
    t.strictSame(db.prepare(sql).get(), new Database(':memory:').prepare(sql).get(), call)
  }
})

t.test('defaults and triggers follow, also in a statement from before the jump', async t => {
  const { host, db, set } = connect(`
    CREATE TABLE notes (made DEFAULT CURRENT_TIMESTAMP, day DEFAULT (date('now')), seen);
    CREATE TRIGGER see AFTER INSERT ON notes BEGIN UPDATE notes SET seen = datetime('now'); END`)
  const insert = db.prepare('REPLACE INTO notes (rowid) VALUES (1)')
  const note = () => {
    set()
    insert.run()
    return db.prepare('SELECT * FROM notes').raw().get()
  }
  host.offsetMs = 0
  t.notMatch(note().join(), '2031', "with a right clock, the functions stay SQLite's")
  host.offsetMs = -7_200_000
  t.strictSame(note(), [TIME, '2031-05-06', TIME])
  host.offsetMs = 0
  host.clusterMs += 86_400_000
  t.equal(note()[1], '2031-05-07', 'the time goes on after the clock was corrected')
})

t.test("an index, a CHECK or a generated column still refuses 'now'", async t => {
  for (const schema of [
    'CREATE TABLE notes (at); CREATE INDEX days ON notes (DATE (at))',
    'CREATE TABLE notes (at, day AS (date(at)) STORED)',
    "CREATE TABLE notes (at DEFAULT (date('now')) CHECK (date(at) IS NOT NULL))",
    "CREATE TABLE notes (at CHECK (at > date('now')))",
    'CREATE TABLE notes (at CHECK (at > unixepoch()))',
    'CREATE TABLE notes (at); CREATE INDEX days ON notes (at) WHERE datetime(at) > 0',
  ]) {
    for (const [before, after] of [
      [schema, ''],
      ['', schema],
    ]) {
      const { db, set } = connect(before)
      set()
      db.exec(after)
      t.throws(() => db.exec("INSERT INTO notes (at) VALUES ('now')"), /non-deterministic/)
      t.equal(db.prepare("SELECT datetime('now')").pluck().get(), TIME)
    }
  }
})

const SCHEMA = `
  CREATE TABLE notes (at DEFAULT (datetime('now')), n, UNIQUE (n));
  CREATE INDEX times ON notes (datetime(at));
  CREATE VIEW today AS SELECT date('now');
  CREATE VIEW outer_view AS SELECT * FROM today`

t.test("the date functions stay SQLite's own, also one that a default uses", async t => {
  const { db, set } = connect(SCHEMA)
  set()
  t.equal(db.prepare('INSERT INTO notes DEFAULT VALUES RETURNING at').pluck().get(), TIME)
  const sql = "SELECT 1 FROM notes WHERE datetime(at) = '2031' OR strftime('%Y', at, ?)"
  t.equal(db.prepare(sql).source, sql)
  const replaced = "SELECT name FROM pragma_function_list WHERE name GLOB 'date*' AND NOT builtin"
  t.strictSame(db.prepare(replaced).all(), [])
})

t.test('views follow on a leader and on a follower, and the file stays as it is', async t => {
  const path = `${t.testdir()}/data.sqlite`
  new Database(path).exec(SCHEMA).close()
  const bytes = readFileSync(path)
  for (const readonly of [false, true]) {
    const connection = new Database(path, { readonly })
    const { db, set } = connect('', connection)
    t.strictSame([set(), set()], [true, false])
    t.strictSame(db.prepare('SELECT * FROM outer_view').get(), { "date('now')": '2031-05-06' })
    connection.close()
    t.ok(readFileSync(path).equals(bytes))
  }
})

t.test('a change of the schema stores what it would with a right clock', async t => {
  for (const change of [
    'ALTER TABLE notes ADD COLUMN more DEFAULT 1',
    'ALTER TABLE notes RENAME COLUMN n TO m',
    "CREATE TABLE copy AS SELECT *, time('now') FROM today",
    "SELECT date(); CREATE TRIGGER b AFTER DELETE ON notes BEGIN SELECT 1; SELECT date('now'); END",
    'BEGIN; DROP TABLE notes; ROLLBACK',
  ]) {
    const { db, set } = connect(SCHEMA)
    const plain = new Database(':memory:').exec(SCHEMA).exec(change)
    set()
    db.exec(change)
    set()
    t.equal(db.prepare('INSERT INTO notes DEFAULT VALUES RETURNING at').pluck().get(), TIME, change)
    for (const sql of ['SELECT sql FROM sqlite_schema', 'PRAGMA table_info(notes)'])
      t.strictSame(db.prepare(sql).all(), plain.prepare(sql).all(), change)
  }
})

t.test("defaults still follow after an action's first timer was undone", async t => {
  const connection = new Database(':memory:')
  const { clock, db, set } = connect(`${SCHEMA}; ${TIMERS_SCHEMA}`, connection)
  const session = new Session()
  session.attach(connection)
  session.rewrite = sql => clock.rewrite(connection, sql)
  set()
  session.transaction('ROLLBACK', () => idsOfAction(session, 'parent')('mail', null))
  set()
  t.equal(db.prepare('INSERT INTO notes DEFAULT VALUES RETURNING at').pluck().get(), TIME)
})
