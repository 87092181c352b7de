// tier: rest

/** The page's statements for tables, on real SQLite and within the limits of `machine query`. */
import t from 'tap'
import { openSqlite } from '../../src/lib/os/sqlite-driver.ts'
import { select } from '../../src/machines/process/database/select.ts'
import { sqlRequest } from '../../src/types/machine-data.ts'
import {
  type Cursor,
  listTables,
  PART_BYTES,
  type Row,
  readPage,
  readShape,
  readValue,
} from '../../ui/machines/table-reader.ts'

const ROWS = 60
const NUMBERS = `WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < ${ROWS})`
const START = { isReversed: false, after: null, skip: 0 }

async function opened(schema: string) {
  const db = openSqlite(':memory:', {})
  db.exec(schema)
  const statements: string[] = []
  const run = async (sql: string) => {
    statements.push(sqlRequest.parse({ name: 'a', sql }).sql)
    return JSON.parse(JSON.stringify(select(db, sql).rows))
  }
  const [table] = await listTables(run)
  if (table === undefined) throw new Error('no table is listed')
  return { db, run, statements, shape: await readShape(run, table) }
}

/** Each has a column `n`, which counts its rows in their order. The last value says whether pages follow the key. */
const TABLES: Record<string, readonly [definition: string, values: string, hasKeys: boolean]> = {
  'a rowid': ['(n)', 'n', true],
  '64-bit ids': ['(n, id INTEGER PRIMARY KEY)', 'n, 9223372036854775700 + n', true],
  'a column named rowid': ['(n, RowId)', 'n, 7', true],
  'all names of the rowid taken': ['(n, rowid, _rowid_, oid)', 'n, 7, 7, 7', false],
  'a key with NUL, quotes and Latin-1': [
    '(n, "k""\'" TEXT PRIMARY KEY) WITHOUT ROWID',
    "n, x'27e400' || format('%02d', n)",
    true,
  ],
  'a key of all types': [
    '(n, k PRIMARY KEY) WITHOUT ROWID',
    "n, CASE WHEN n < 10 THEN n - 99 WHEN n < 30 THEN 1 + n * 2.3e-16 WHEN n < 55 THEN n || '' ELSE CAST(n AS BLOB) END",
    true,
  ],
  'a key of two columns': ['(n, a, b, PRIMARY KEY (b, a)) WITHOUT ROWID', 'n, n % 7, n / 7', true],
  'a descending key': ['(n, k, PRIMARY KEY (k DESC)) WITHOUT ROWID', 'n, -n', true],
  'a key in both directions': [
    '(n, a, b, PRIMARY KEY (a, b DESC)) WITHOUT ROWID',
    'n, n / 7, -n',
    false,
  ],
  'a key with its own collation': [
    '(n, k TEXT, PRIMARY KEY (k COLLATE NOCASE)) WITHOUT ROWID',
    "n, iif(n % 2, 'a', 'A') || format('%02d', n)",
    true,
  ],
  'a key longer than a statement': [
    '(n, k PRIMARY KEY) WITHOUT ROWID',
    "n, format('%020000d', n)",
    false,
  ],
}

const SCHEMAS = [
  ...Object.entries(TABLES).map(([name, [definition, values, hasKeys]]) => ({
    name,
    schema: `CREATE TABLE "a ""b"" 'c'; --" ${definition}; ${NUMBERS} INSERT INTO "a ""b"" 'c'; --" SELECT ${values} FROM numbers`,
    hasKeys,
  })),
  { name: 'a view', schema: `CREATE VIEW "" AS ${NUMBERS} SELECT n FROM numbers`, hasKeys: false },
  {
    name: 'a full-text index',
    schema: `CREATE VIRTUAL TABLE words USING fts5(n); ${NUMBERS} INSERT INTO words SELECT n FROM numbers`,
    hasKeys: true,
  },
]

for (const { name, schema, hasKeys } of SCHEMAS) {
  t.test(`the pages have each row once: ${name}`, async t => {
    const { db, run, statements, shape } = await opened(schema)
    const all = Array.from({ length: ROWS }, (_, at) => String(at + 1))
    for (const isReversed of shape.key.length > 0 ? [false, true] : [false]) {
      const rows: Row[] = []
      for (let cursor: Cursor | null = { ...START, isReversed }; cursor !== null;) {
        const page = await readPage(run, shape, shape.groups[0] ?? [], cursor)
        rows.push(...page.rows)
        cursor = page.next
      }
      const shown = rows.map(({ cells }) => cells[0]?.preview)
      t.strictSame(shown, isReversed ? all.toReversed() : all)
      const plan = JSON.stringify(db.prepare(`EXPLAIN QUERY PLAN ${statements.at(-1)}`).all())
      t.notMatch(plan, 'TEMP B-TREE', 'nothing is sorted')
      t.equal(/SEARCH|INDEX \d+:[<>]/.test(plan), hasKeys, plan)
      const value = await readValue(run, { shape, row: rows[40] as Row, column: 'n', bytes: 2 }, 2)
      t.equal(Buffer.from(value).toString(), shown[40])
    }
  })
}

t.test('a cell has the type, the size and the exact start of its value', async t => {
  const cases = [
    ['NULL', 'null', 0, 'null', true],
    ["'NULL'", 'text', 4, 'NULL', true],
    ['-9223372036854775808', 'integer', 20, '-9223372036854775808', true],
    ['0.5', 'real', 3, '0.5', true],
    ["x'00ff'", 'blob', 2, "x'00ff'", true],
    ["'a' || char(0) || 'b'", 'text', 3, 'a\0b', true],
    [`'${'键'.repeat(80)}'`, 'text', 240, '键'.repeat(80), true],
    [`'${'😀'.repeat(81)}'`, 'text', 324, '😀'.repeat(80), false],
    ['zeroblob(5000000)', 'blob', 5_000_000, '', false],
  ] as const
  const values = cases.map(([sql]) => `(${sql})`)
  const { run, shape } = await opened(`CREATE TABLE a (v); INSERT INTO a VALUES ${values}`)
  const { rows } = await readPage(run, shape, ['v'], START)
  t.strictSame(
    rows.map(({ cells }) => Object.values(cells[0] ?? {})),
    cases.map(([, ...cell]) => cell),
  )
})

t.test('the widest table, full of control characters, is read in groups of columns', async t => {
  const names = Array.from({ length: 2_000 }, (_, at) => `c${at}`.padEnd(at % 100 ? 0 : 500, '_'))
  const { run, shape } = await opened(
    `CREATE TABLE a (${names.map(name => `${name} DEFAULT '${'\x01'.repeat(100)}'`)}); ${NUMBERS} INSERT INTO a (c1) SELECT n FROM numbers`,
  )
  t.strictSame(shape.groups.flat(), names)
  for (const group of shape.groups.slice(0, 6))
    t.equal((await readPage(run, shape, group, START)).rows[24]?.cells.length, group.length)
})

t.test('a value of several parts is whole, or an error', async t => {
  const bytes = 2 * PART_BYTES + 1
  const { db, run, shape } = await opened(
    `CREATE TABLE a (v); INSERT INTO a VALUES (randomblob(${bytes}))`,
  )
  const [row] = (await readPage(run, shape, ['v'], START)).rows
  const place = { shape, row: row as Row, column: 'v', bytes }
  const stored = db.prepare('SELECT v FROM a').pluck().get() as Buffer
  t.ok(stored.equals(await readValue(run, place, bytes)))
  for (const change of [`UPDATE a SET v = randomblob(${bytes})`, 'DELETE FROM a']) {
    let count = 0
    const disturbed = (sql: string) => {
      if (++count === 2) db.exec(change)
      return run(sql)
    }
    await t.rejects(readValue(disturbed, place, bytes), /has changed meanwhile/, change)
  }
})
