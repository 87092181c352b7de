import Database from 'better-sqlite3'
import t from 'tap'
import { tokenize } from '../../../../src/lib/pure/sql-tokenizer.ts'
import { encodeWatched } from '../../../../src/store/engines/sql/command.ts'
import { withRowOrder } from '../../../../src/store/engines/sql/row-order.ts'
import { SqlClient } from './sql-client.ts'

/** Statement that visits 5,000 x 5,000 rows. */
const COSTLY = 'INSERT INTO copies(a) SELECT x.id FROM large x, large y WHERE x.id < 0'

async function filled(client: SqlClient): Promise<void> {
  await client.run('CREATE TABLE large(id INTEGER PRIMARY KEY, n)')
  await client.run('CREATE TABLE copies(a)')
  await client.run(`INSERT INTO large(n) VALUES${Array.from({ length: 5_000 }, () => '(1)')}`)
}

t.test('every node applies a command of the log, however it estimates the cost', async t => {
  const client = await SqlClient.open(t)
  await filled(client)
  t.equal(await client.run(COSTLY), 'TOO_COSTLY')
  const rest = `"statements":[{"sql":"${COSTLY}","params":[]}],"transaction":true}`
  const tooCostly = { kind: 'rejected', code: 'TOO_COSTLY' }
  for (const [start, result] of [
    ['{"v":1,', tooCostly],
    ['{"v":2,', { kind: 'done' }],
    ['{"v":3,"foreignKeys":true,"isDecided":false,', tooCostly],
    ['{"v":3,"foreignKeys":true,"isDecided":true,', { kind: 'done' }],
  ] as const) {
    t.match(await client.apply(Buffer.from(start + rest)), result, start)
  }
})

t.test('a decision holds up to the size of the tables that it names', async t => {
  const client = await SqlClient.open(t)
  await filled(client)
  for (const [rowsMax, result] of [
    [5_000, { kind: 'done' }],
    [4_999, { kind: 'rejected', code: 'TOO_COSTLY' }],
  ] as const) {
    const stored = `{"v":2,"statements":[{"sql":"${COSTLY}","params":[],"rowsMax":${rowsMax}}],"transaction":true}`
    t.match(await client.apply(Buffer.from(stored)), result, 'version 2')
    const statements = [{ sql: COSTLY, params: [], rowsMax }]
    const command = { statements, transaction: true, isDecided: true, foreignKeys: true }
    t.match(await client.apply(encodeWatched(command)), result, 'version 3')
  }
})

t.test('a command is decided with the tables that it creates itself', async t => {
  const client = await SqlClient.open(t)
  await filled(client)
  const create = 'CREATE TABLE own AS SELECT * FROM large'
  const costly = 'INSERT INTO own SELECT x.id, y.n FROM own x, large y'
  t.equal(await client.execute({ statements: [create, costly] }), 'TOO_COSTLY')
  t.strictSame(await client.execute({ statements: [create, 'DELETE FROM own'] }), [
    { changes: 0 },
    { changes: 5_000 },
  ])
})

t.test('inserted rows have an order that does not depend on the query plan', t => {
  const db = new Database(':memory:')
  t.teardown(() => db.close())
  db.exec(`CREATE TABLE users(id INTEGER PRIMARY KEY, name, age); CREATE INDEX by_age ON users(age);
    CREATE TABLE pairs(a, b, PRIMARY KEY(a, b)) WITHOUT ROWID; CREATE TABLE copies(name, n)`)
  for (const [sql, expected] of [
    [
      'INSERT INTO copies(name) SELECT name FROM users WHERE age > 30',
      'INSERT INTO copies(name) SELECT name FROM users WHERE age > 30\nORDER BY users.rowid',
    ],
    [
      'INSERT INTO copies SELECT name, 1 FROM users u ORDER BY age LIMIT 3 -- three',
      'INSERT INTO copies SELECT name, 1 FROM users u ORDER BY age\n, u.rowid LIMIT 3 -- three',
    ],
    [
      'INSERT INTO copies SELECT p.a, u.id FROM pairs p JOIN users AS u ON u.id = p.b RETURNING n',
      'INSERT INTO copies SELECT p.a, u.id FROM pairs p JOIN users AS u ON u.id = p.b\n' +
        'ORDER BY p."a", p."b", u.rowid RETURNING n',
    ],
    [
      'CREATE TABLE ages AS SELECT age, count(*) FROM users GROUP BY age',
      'CREATE TABLE ages AS SELECT age, count(*) FROM users GROUP BY age\nORDER BY age',
    ],
    [
      'INSERT INTO copies SELECT DISTINCT name, age FROM users',
      'INSERT INTO copies SELECT DISTINCT name, age FROM users\nORDER BY 1 COLLATE BINARY, 2 COLLATE BINARY',
    ],
    ["INSERT INTO copies VALUES('a', 1), ('b', 2)", null],
    ['INSERT INTO copies(name) SELECT 1', null],
    ['UPDATE users SET age = age + 1 WHERE age > 3', null],
  ] as const) {
    t.equal(withRowOrder(db, sql, [tokenize(sql) ?? []]), expected ?? sql, sql)
  }
  t.end()
})
