import Driver from 'better-sqlite3'
import t from 'tap'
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
    ["CREATE TABLE b (n CHECK (trim(substr(n, 1, 2), ',') > ''))", two('trim'), 'the table b'],
    ['CREATE TABLE b (n, m AS (abs(n)))', one('abs'), 'the table b'],
    ['CREATE TABLE b (n DEFAULT (random()))', any('random'), 'the table b'],
    ['CREATE TABLE b (n DEFAULT CURRENT_DATE)', any('current_date'), 'the table b'],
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
