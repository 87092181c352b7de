import Driver from 'better-sqlite3'
import t from 'tap'
import { defineMachine } from '../../../../src/sdk/machine/author.ts'
import { opened } from './opened.ts'

const TABLE = 'CREATE TABLE a (n)'
const INDEX = 'CREATE INDEX b ON a (lower(n))'
const one = name => db => void db.function(name, { deterministic: true }, _ => 'own')
const two = name => db => void db.function(name, (_a, _b) => 'own')
const any = name => db => void db.function(name, { varargs: true }, () => 'own')
const total = name => db => void db.aggregate(name, { step: (_total, _next) => 'own' })
const select = call => db => db.prepare(`SELECT ${call}`).pluck().get()

t.test('a built-in function that is in use cannot be replaced', async t => {
  for (const [schema, define, user] of [
    [INDEX, one('lower'), 'the index b'],
    [INDEX, any('LoWeR'), 'the index b'],
    [INDEX, total('lower'), 'the index b'],
    ['CREATE INDEX b ON a ("LOWER" /* c */ (n))', one('lower'), 'the index b'],
    ['CREATE INDEX b ON a (n) WHERE length(n) > 1', one('length'), 'the index b'],
    ["CREATE INDEX b ON a (n) WHERE n LIKE 'a%'", two('like'), 'the index b'],
    ["CREATE INDEX b ON a (n ->> 'k')", two('->>'), 'the index b'],
    ['CREATE TABLE b (n, m AS (abs(n)))', one('abs'), 'the table b'],
    ["CREATE TABLE b (n, m AS ((n) ->> 'k') VIRTUAL, stored)", two('->>'), 'the table b'],
    ['CREATE TABLE b (n, m AS (abs(n)), o AS (n) STORED)', one('abs'), 'the table b'],
    ['CREATE TABLE b (n, m AS (abs(n)) STORED)', any('abs'), 'the table b'],
    ['CREATE TABLE b (n CHECK (abs(n)))', total('abs'), 'the table b'],
    [`${INDEX}; CREATE TABLE c (n CHECK (lower(n)))`, one('lower'), 'the index b'],
    ['CREATE VIRTUAL TABLE b USING rtree(id, x, y)', one('length'), 'the table b'],
    [INDEX, total('max'), 'raft-nginx'],
    [INDEX, any('count'), 'raft-nginx'],
    [INDEX, two('coalesce'), 'raft-nginx'],
  ]) {
    const refusal = { message: new RegExp(`because ${user} uses it; give your function another`) }
    const { query, command } = opened([TABLE, schema])
    t.throws(() => query(define), refusal, schema)
    t.throws(() => command(define), refusal, schema)
    t.throws(() => opened([TABLE, schema, define]), { cause: refusal }, schema)
  }
})

t.test('only a query may replace a function that only writes need', async t => {
  for (const [column, define, call] of [
    ["m CHECK (lower(n) = 'a')", one('lower'), 'lower(1)'],
    ["m CHECK (trim(substr(n, 1, 2), ',') = 'A')", two('trim'), 'trim(1, 2)'],
    ["m CHECK (n LIKE 'a')", two('like'), '1 LIKE 2'],
    ["m AS (n + 1), CHECK (lower(n) = 'a')", any('lower'), 'lower(1)'],
    ['m DEFAULT (random())', any('random'), 'random()'],
    ['m DEFAULT CURRENT_DATE', any('current_date'), 'CURRENT_DATE'],
    ['m AS (lower(n)) STORED', one('lower'), 'lower(1)'],
  ]) {
    const table = `CREATE TABLE b (n, ${column})`
    const ask = defineMachine({
      name: 'own',
      migrations: [table],
      commands: {
        define,
        add: db => db.prepare("INSERT INTO b (n) VALUES ('A') RETURNING m").pluck().get(),
        select: select(call),
      },
      queries: { replace: define, own: select(call) },
    }).test()
    await ask('GET /replace')
    for (let round = 0; round < 2; round++) {
      t.equal(await ask('GET /own'), 'own', column)
      t.not(await ask('POST /add'), 'own', column)
      t.not(await ask('POST /select'), 'own', column)
    }
    await t.rejects(ask('POST /define'), /because the table b uses it/, column)
    t.throws(() => opened([table, define]), { cause: /because the table b uses it/ }, column)

    const { query, command, connection } = opened([table])
    query(define)
    connection.exec('PRAGMA writable_schema = RESET')
    t.equal(query(select('count(*) FROM b')), 0, 'SQLite can read the schema again')
    t.throws(() => command(() => {}), /no write meets a query's function/)
  }
})

t.test('other functions work, also on the next connection', async t => {
  for (const [schema, define, call] of [
    [INDEX, one('upper'), 'upper(1)'],
    [INDEX, two('lower'), 'lower(1, 2)'],
    [INDEX, two('max'), 'max(1, 2)'],
    [INDEX, two('like'), '1 LIKE 2'],
    [INDEX, total('group_concat'), 'group_concat(1)'],
    ["CREATE TABLE b (lower DEFAULT 'lower(n)')", one('lower'), 'lower(1)'],
    ['CREATE TABLE b (n CHAR(2))', one('char'), 'char(1)'],
    [
      'CREATE TABLE log (n UNIQUE REFERENCES log (n)); CREATE INDEX b ON log (n)',
      one('log'),
      'log(1)',
    ],
    ['CREATE VIEW b AS SELECT slug(n) FROM a', one('slug'), 'slug(1)'],
  ]) {
    const { query, machine, connection } = opened([TABLE, schema])
    query(define)
    t.equal(query(select(call)), 'own', call)
    t.notOk(machine.needsNewConnection)
    machine.attach(new Driver(connection.serialize()))
    t.equal(query(select(call)), 'own', call)
  }
})

t.test('as in 1.6.0, a view or a trigger fails only when it meets a replaced function', async t => {
  for (const [schema, use] of [
    ['CREATE VIEW b AS SELECT hex(1)', 'SELECT * FROM b'],
    ['CREATE TRIGGER b AFTER INSERT ON a BEGIN SELECT hex(1); END', 'INSERT INTO a VALUES (1)'],
  ]) {
    const { query, command } = opened([TABLE, schema])
    const run = () => command(db => void db.prepare(use).run())
    run()
    query(one('hex'))
    t.equal(query(select('hex(1)')), 'own', schema)
    t.throws(run, /unsafe use of hex/, schema)
  }
})

t.test('a function is dropped when the schema begins to use its name', async t => {
  const path = `${t.testdir()}/data.sqlite`
  const { query, command, machine, connection } = opened([TABLE], new Driver(path))
  query(one('lower'))
  t.throws(() => command(db => void db.exec(INDEX)), /unsafe use of lower/)
  const next = new Driver(path).exec(INDEX)
  t.ok(machine.needsNewConnection, 'another node has made the index')
  connection.close()
  machine.attach(next)
  t.equal(query(select("lower('A')")), 'a')
  t.throws(() => query(one('lower')), /the index b uses it/)
  next.close()
})
