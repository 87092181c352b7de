import Driver from 'better-sqlite3'
import t from 'tap'
import { legacyHashOf } from '../../../../src/sdk/machine/database/fingerprint.ts'
import { readMigrations } from '../../../../src/sdk/machine/database/migration-files.ts'
import { undoCommentOf, upPartOf } from '../../../../src/sdk/machine/database/undo-parts.ts'

const UP = 'CREATE TABLE a (n);'
const DOWN = "DROP TABLE a; -- it's gone\n/* or\nnot */ CREATE TABLE b (n);"
const ADD = 'CREATE TABLE b (n REFERENCES a ON DELETE CASCADE);'

/** The tables that SQLite makes of a file. */
function tablesOf(sql) {
  const db = new Driver(':memory:').exec(sql)
  return db.prepare('SELECT name FROM sqlite_schema').pluck().all().join(' ')
}

t.test('a folder is read in the order of its numbers, without the files that undo', async t => {
  const folder = t.testdir({
    '10_c': { 'migration.sql': 'e', 'down.sql': 'no' },
    '2_b.sql': Buffer.from('\uFEFFb', 'utf16le'),
    '1_a.sql': '\uFEFFa',
    '._1_a.sql': 'no',
    '5-up.sql': 'c',
    '5-down.sql': 'no',
    '6_vote_down.sql': 'd',
    '6.undo.votes.sql': 'no',
    '6.rollback.sql': 'no',
    'U6__votes.sql': 'no',
    '7_fill.go': '',
    '8_fill.ts': '',
    'README.md': '',
    'migrations.js': '',
    meta: { '_journal.json': '{}' },
  })
  const { texts, files, warnings } = readMigrations(folder)
  t.strictSame(texts, ['a', 'b', 'c', 'd', 'e'])
  t.equal(files[4].name, '10_c/migration.sql')
  t.match(warnings.join(), /skips 7_fill.go, 8_fill.ts\. /)
  t.throws(() => readMigrations(`${folder}/meta`), /has no .sql file/)
})

t.test("the part below a tool's marker does not run", async t => {
  const markers = [
    '-- migrate:down transaction:false',
    '-- +goose Down',
    '--+goose\tdown',
    '-- +migrate  Down notransaction',
    '-- +micrate Down',
    '-- Down',
    '-- Down --',
    '-- Down migration',
    '  ---- down Migration ----',
    '-- !Downs',
    '-- --- !Downs here',
    '# --- !Downs',
  ]
  for (const down of markers) {
    const up = down.replace('Down', 'Up').replace('down', 'up')
    for (const end of ['\n', '\r\n', '\r']) {
      const read = (...lines) => upPartOf(lines.join('\n').replaceAll('\n', end))
      const usual = read(up, UP, down, DOWN)
      for (const { sql, warnings } of [usual, read(UP, down, DOWN), read(down, DOWN, up, UP)])
        t.strictSame([tablesOf(sql), warnings], ['a', []], JSON.stringify(down + end))
      if (!down.startsWith('#'))
        t.equal(legacyHashOf(usual.sql), legacyHashOf(usual.legacySql), 'the stored hash stays')
    }
  }
})

t.test('a comment that may be a marker is noticed', async t => {
  const RUNS = 'runs'
  const SKIPS = /^\d: the statements below ".*" do not run/
  const NONE = /^$/
  const cases = [
    [[UP, '-- Downloads', ADD], 'a b', NONE],
    [[UP, '-- down payment', ADD], 'a b', RUNS],
    [[UP, '-- down payment', DOWN], 'b', RUNS],
    [['-- up votes', UP, '-- down votes', ADD], 'a b', RUNS],
    [['-- Up', UP, '-- down payment', ADD, '-- Down', DOWN], 'a b', NONE],
    [['-- Down migration is impossible', UP, DOWN], 'b', RUNS],
    [['-- Up to 2', UP, '-- Down to 1', DOWN], 'a', SKIPS],
    [[UP, '-- Down script', DOWN], 'a', SKIPS],
    [['-- a\rCREATE TABLE "a\rb" (n)'], 'a\rb', NONE],
    [[UP, '-- Down: drop it', DOWN], 'a', SKIPS],
    [['-- Down', UP], '', SKIPS],
    [['-- Down migration', DOWN], '', SKIPS],
    [['-- Down migration:', '--   DROP TABLE a;', UP], 'a', NONE],
    [['-- up votes', UP, '-- down votes', ADD, 'UPDATE a SET n = 0'], 'a b', RUNS],
    [['-- Up to 2', UP, '-- Down to 1', 'DELETE FROM a;', ADD], 'a', SKIPS],
    [['-- migrate:up', UP, '-- down:', ADD, '-- migrate:down', '-- up', DOWN], 'a b', NONE],
    [[UP, '-- !Downstream needs this', ADD], 'a b', NONE],
    [[UP, 'ALTER TABLE a ADD m', '-- Down migration', DOWN], 'a', NONE],
    [[UP, '-- rollback', DOWN], 'b', RUNS],
    [[UP, '-- //@UNDO', DOWN], 'b', RUNS],
    [[UP, '/* Down */', DOWN], 'b', RUNS],
    [[UP, '/**', ' * Down migration', ' */', DOWN], 'b', RUNS],
    [[UP, '-- 002 down', DOWN], 'b', RUNS],
    [[UP, '-- Step 2: rollback', DOWN], 'b', RUNS],
    [[UP, '-- Reverse migration', DOWN], 'b', RUNS],
    [[UP, '-- Teardown', DOWN], 'b', RUNS],
    [[UP, '-- reverse shares', ADD], 'a b', NONE],
    [[UP, '-- +other Down', DOWN], 'b', RUNS],
    [[UP, '---- create above / drop below ----', DOWN], 'b', RUNS],
    [[UP, '-- rollback: DROP TABLE a'], 'a', NONE],
    [[UP, "INSERT INTO a VALUES ('", '-- Down', '# !Downs', "');", ADD], 'a b', NONE],
    [[UP, '/*', '-- Down', 'DROP TABLE a; */', ADD], 'a b', NONE],
    [['CREATE TABLE a (up,', '-- down', 'down); -- Down', ADD], 'a b', NONE],
  ]
  for (const [lines, tables, warning] of cases) {
    const { sql, warnings } = upPartOf(lines.join('\n'))
    t.equal(tablesOf(sql), tables, JSON.stringify(lines))
    // A deployment judges the statements that run below a comment: see loss-guard.test.ts.
    if (warning === RUNS) t.ok(warnings.length === 0 && undoCommentOf(sql), JSON.stringify(lines))
    else t.match(warnings.join(), warning)
  }
})
