import Database from 'better-sqlite3'
import t from 'tap'
import { SqlClock } from '../../../../../src/store/features/modules/database/sql-clock.ts'

const TIME = '2031-05-06 07:08:09'

/** A connection on a host whose clock is off by `host.offsetMs`, in a cluster whose time is `TIME` and 250 ms. */
function connect(schema = '') {
  const host = { offsetMs: 7_200_000, clusterMs: Date.parse(`${TIME}.250Z`) }
  const clock = new SqlClock({ ms: () => host.clusterMs, hostOffsetMs: () => host.offsetMs })
  const db = new Database(':memory:').exec(schema)
  return { host, db, set: () => clock.set(db) }
}

t.test("every way to say 'now' gives the cluster's time", async t => {
  const { db, set } = connect()
  set()
  const FORMS = [
    ['CURRENT_TIMESTAMP', TIME],
    ['CURRENT_DATE', '2031-05-06'],
    ['CURRENT_TIME', '07:08:09'],
    ['datetime()', TIME],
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
    t.equal(db.prepare(`SELECT ${sql}`).pluck().get(), expected, sql)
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

t.test("an index or a generated column still refuses 'now'", async t => {
  for (const schema of [
    'CREATE TABLE notes (at); CREATE INDEX days ON notes (DATE (at))',
    'CREATE TABLE notes (at, day AS (date(at)) STORED)',
  ]) {
    const { db, set } = connect(schema)
    set()
    t.throws(() => db.exec("INSERT INTO notes (at) VALUES ('now')"), /non-deterministic/)
    t.equal(db.prepare("SELECT datetime('now')").pluck().get(), TIME)
  }
})
