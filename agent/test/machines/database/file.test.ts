// tier: rest

/** What generated faults seldom or never reach: silent damage, limits, shared parts, the stored formats, and operators' SQL. */
import fs from 'node:fs'
import { join } from 'node:path'
import { inflateRawSync } from 'node:zlib'
import Database from 'better-sqlite3'
import t, { type Test } from 'tap'
import { temporaryDirectory } from '../../../src/lib/os/temporary-directory.ts'
import { ByteWriter } from '../../../src/lib/pure/bytes.ts'
import { Checksums, checksumOf } from '../../../src/machines/process/database/checksums.ts'
import { PageFile } from '../../../src/machines/process/database/page-file.ts'
import { select } from '../../../src/machines/process/database/select.ts'
import {
  applyPatches,
  encodeBatch,
  PAGE_BYTES,
  PART_BYTES,
  packPart,
  writePatch,
} from '../../../src/machines/shared/database-formats.ts'
import { encodeCall } from '../../../src/sdk/machine/operations.ts'
import { photoOf } from '../photos.ts'
import { Node, Store } from './world.ts'

const root = temporaryDirectory()
const insert = (id: number, body: string) => `INSERT INTO items VALUES (${id}, 0, ${body})`

async function pair(t: Test) {
  const directory = fs.mkdtempSync(join(root, 'pair-'))
  const store = await Store.deployed(join(directory, 'first'))
  const leader = new Node(store, join(directory, 'leader'))
  const follower = new Node(store, join(directory, 'follower'))
  t.teardown(() => {
    for (const { copy } of [leader, follower]) copy.close()
    return store.close()
  })
  /** @returns the kind or code of each outcome */
  async function write(...commands: string[]): Promise<string[]> {
    if (commands.length === 0) return []
    const ran = await leader.run(commands)
    if (ran.batch !== null) leader.state.confirm((await leader.append(ran)) as number)
    const kinds = ran.outcomes.map(
      each => Reflect.get(each, 'code') ?? Reflect.get(each, 'kind') ?? 'thrown',
    )
    return [...kinds, ...(await write(...commands.slice(kinds.length)))]
  }
  return { store, leader, follower, write }
}

function spoil(path: string): void {
  fs.writeFileSync(path, fs.readFileSync(path, 'latin1').replace('sound', 'round'), 'latin1')
}

t.test("a query's own function does not decide what a CHECK accepts", async t => {
  const { leader, follower, write } = await pair(t)
  await write('CREATE TABLE mails (address CHECK (address = lower(address)))')
  const code = "db.function('lower', text => text)"
  for (const node of [leader, follower]) {
    await node.catchUp()
    node.state.query([{ bytes: encodeCall('read', { code }) }])
  }
  for (const count of [1, 2]) {
    const outcomes = await write("INSERT INTO mails VALUES ('A')", "INSERT INTO mails VALUES ('a')")
    t.strictSame(outcomes, ['CONSTRAINT_CHECK', 'done'])
    for (const node of [leader, follower])
      t.equal(await node.query("SELECT lower('A'), count(*) FROM mails"), `[["A",${count}]]`)
  }
})

t.test('a page that the disk has changed gets into no batch or snapshot', async t => {
  const { store, leader, follower, write } = await pair(t)
  await write(insert(1, "'sound'"))
  const { file } = leader.copy
  leader.copy.disconnect()
  // A disk leaves no modification time.
  file.change(() => spoil(file.path))
  t.throws(() => leader.copy.scrub(1), /wrong checksum/)
  await t.rejects(
    store.snapshot(async () => file),
    /wrong checksum/,
  )
  t.strictSame(await write("UPDATE items SET body = body || 's'"), ['done'])
  t.equal(await follower.query('SELECT body FROM items'), '[["sounds"]]')
})

t.test('a node reports that it rebuilds its file, but not that it follows', async t => {
  const { follower, write } = await pair(t)
  const file = await follower.catchUp()
  follower.enter('running')
  await write(insert(1, "'sound'"))
  await follower.catchUp()
  t.equal(follower.reported, 'running')
  fs.rmSync(file.path)
  await write(insert(2, "'sound'"))
  await follower.catchUp()
  t.equal(follower.reported, 'starting')
})

t.test('what fails to open leaves no descriptor', async t => {
  const { leader } = await pair(t)
  const file = await leader.catchUp()
  // The schema follows the header of 100 bytes.
  file.writePart(0, Buffer.from(file.readPart(0)).fill(7, 100, PAGE_BYTES))
  const blocked = join(root, 'blocked')
  fs.mkdirSync(join(blocked, 'data.sqlite'), { recursive: true })
  const descriptors = () => fs.readdirSync('/proc/self/fd').length
  for (const [open, code] of [
    [() => leader.copy.reader(), 'SQLITE_CORRUPT'],
    [() => leader.copy.writer(), 'SQLITE_CORRUPT'],
    [() => PageFile.open(blocked), 'EISDIR'],
  ] as const) {
    const before = descriptors()
    t.throws(open, { code })
    t.equal(descriptors(), before)
  }
})

t.test('a damaged WAL does not pass for a shorter one', async t => {
  const { leader } = await pair(t)
  await leader.run([insert(1, "'sound'")])
  spoil(`${leader.copy.file.path}-wal`)
  t.throws(() => leader.copy.writer().batch(), /WAL has a wrong checksum/)
})

t.test('a command that is too large, fails late or finds no room fails alone', async t => {
  const { leader, follower, write } = await pair(t)
  await leader.catchUp()
  leader.copy.writer().db.exec('PRAGMA cache_size = 10; PRAGMA max_page_count = 200')
  const spilled = `${insert(2, 'zeroblob(300000)')}; SELECT json('fails')`
  t.strictSame(await write(insert(1, '1'), spilled, insert(3, 'zeroblob(1e6)'), insert(4, '4')), [
    'done',
    'thrown',
    'MACHINE_FULL',
    'done',
  ])
  leader.copy.disconnect()
  const [before, large, after] = await write(
    insert(5, '5'),
    insert(6, 'zeroblob(68e6)'),
    insert(7, '7'),
  )
  t.strictSame([before, after], ['done', 'done'])
  t.match(large, /^TRANSACTION_TOO_LARGE$|^thrown$/, 'a slow host reaches the time limit first')
  t.equal(await follower.query('SELECT id FROM items'), '[[1],[4],[5],[7]]')
})

t.test('snapshots share parts, and a node loads only those that it lacks', async t => {
  const { store, leader, follower, write } = await pair(t)
  const storedParts = () => store.records.rowsOf('db', 'part/').folders(store.node)
  const snapshot = () => store.snapshot(() => leader.catchUp())
  await write(insert(1, 'randomblob(2e6)'))
  await snapshot()
  await follower.catchUp()
  const before = await storedParts()
  const entries = store.log.length
  await write("INSERT INTO words VALUES ('new')")
  await snapshot()
  await snapshot()
  const after = await storedParts()
  t.strictSame([after.length, after.filter(hash => before.includes(hash)).length], [4, 3])
  t.ok(Buffer.concat(store.log.slice(entries)).length < 600_000)
  t.strictSame(await store.records.batches(store.current().head).ids(store.node), [])

  follower.partsRead = 0
  t.equal(await follower.query('SELECT * FROM words'), '[["new"]]')
  follower.restartAgent()
  await follower.catchUp()
  t.equal(follower.partsRead, 2, 'the list and one part')
})

t.test('batches and digests are stored, so they never change', async t => {
  const page = Buffer.alloc(PAGE_BYTES).fill('abcde', 8, 13)
  const patches = new ByteWriter()
  writePatch(patches, 3, Buffer.alloc(PAGE_BYTES), page)
  t.equal(
    Buffer.from(encodeBatch({ attempt: 'x', parts: 1, patches: patches.view() })).toString('hex'),
    '020178010000000300000008000800616263646500000000000000',
  )
  t.equal(new Checksums(Int32Array.of(0, checksumOf(page), 7, 0)).digest, 'fe2192ed-c13a32e7')
})

t.test('short and long ranges of a patch have the same format', async t => {
  for (const bytes of [4, 64, 68, PAGE_BYTES - 4]) {
    const page = Buffer.alloc(PAGE_BYTES).fill('abcde', 4, 4 + bytes)
    const patches = new ByteWriter()
    writePatch(patches, 0, Buffer.alloc(PAGE_BYTES), page)
    const patched = Buffer.alloc(PAGE_BYTES)
    applyPatches(patches.view(), () => patched)
    t.ok(patched.equals(page), `${bytes} bytes`)
  }
})

t.test('a part is compressed if some of its pages shrink', async t => {
  for (const textBytes of [0, PART_BYTES / 8, PART_BYTES]) {
    const content = photoOf(PART_BYTES).fill('some text ', PART_BYTES - textBytes)
    const packed = await packPart(content)
    t.ok(inflateRawSync(packed).equals(content))
    t.ok(packed.length < PART_BYTES - 0.9 * textBytes + 1024, `${textBytes} bytes of text`)
  }
})

t.test("an operator's SQL only reads, within limits", async t => {
  const db = new Database(':memory:').exec('CREATE TABLE a (b)')
  t.strictSame(
    select(db, "-- all kinds\nSELECT 1, 9007199254740993, 0.5, 9e999, x'00ff', NULL;").rows,
    [[1, '9007199254740993', 0.5, 'Infinity', "x'00ff'", null]],
  )
  t.equal(select(db, 'explain query plan select * from a').rows.length, 1)
  for (const [sql, error] of [
    ['', /only one SELECT/],
    ['PRAGMA query_only = 1', /only one SELECT/],
    ['EXPLAIN QUERY PLAN PRAGMA query_only = 1', /only one SELECT/],
    ['WITH c AS (SELECT 1) INSERT INTO a SELECT * FROM c RETURNING b', /only one SELECT/],
    ['SELECT 1; DROP TABLE a', /more than one statement/],
    ['WITH RECURSIVE c AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT * FROM c', /add a LIMIT/],
    ['SELECT zeroblob(600000)', /add a LIMIT/],
  ] as const)
    t.throws(() => select(db, sql), error, sql)
  t.equal(db.inTransaction, false)
  t.equal(db.prepare('INSERT INTO a VALUES (1)').run().lastInsertRowid, 1)
})

t.test('a full database takes a DELETE that needs new pages', async t => {
  const { leader, write } = await pair(t)
  const trigger = `CREATE TRIGGER noted AFTER DELETE ON items
    BEGIN INSERT INTO words VALUES (hex(randomblob(9000))); END`
  await write(insert(1, '1'), trigger)
  leader.bytesMax = 0
  const grow = insert(2, 'zeroblob(9000)')
  t.strictSame(await write(grow, `DELETE FROM items; ${grow}`, 'DELETE FROM items;'), [
    'MACHINE_FULL',
    'MACHINE_FULL',
    'done',
  ])
})

t.test('a throw alone has a batch, which is refused if its data were stale', async t => {
  const { leader, follower, write } = await pair(t)
  await write(insert(1, '1'))
  const failing = `${insert(2, 'zeroblob(6e6)')}; SELECT json('fails')`
  const stale = await follower.run([failing])
  t.not(stale.batch, null)
  t.strictSame(await write(failing), ['thrown'])
  await write(insert(3, '3'))
  t.equal(await follower.append(stale), 'refused')
  follower.state.discard()
  for (const node of [leader, follower])
    t.equal(await node.query('SELECT id FROM items'), '[[1],[3]]')
})

t.test('the leader looks for timers in a batch that it had given up', async t => {
  const { leader } = await pair(t)
  const ran = await leader.run([insert(1, '1')])
  leader.state.discard()
  const due: number[] = []
  leader.machine.timers.onChange = ms => due.push(ms)
  await leader.append(ran)
  await leader.catchUp()
  t.strictSame(due, [0])
})

t.test('statements that have left the cache are freed with their connection', async t => {
  const { leader, follower, write } = await pair(t)
  const long = (n: number) => `SELECT ${n}, count(*) FROM items -- ${'x'.repeat(150_000)}`
  await write(insert(1, '1'))
  for (const node of [leader, follower]) {
    await node.catchUp()
    const first = node.copy.reader()
    for (const n of [1, 2, 1, 2, 1, 3]) await node.query(long(n))
    t.ok(first.open, 'a cached statement counts once')
    if (node === leader) await write(insert(2, '2'))
    else t.equal(await node.query(long(1)), '[[1,2]]')
    t.notOk(first.open)
  }
})

t.test('keys do not fill a small database, also for the next leader, but rows do', async t => {
  const { leader, follower } = await pair(t)
  const write = async (node, sql, count, key) => {
    node.bytesMax = 200_000
    const ran = await node.run(Array(count).fill(sql), key)
    await node.append(ran)
    node.state.confirm(1)
    return ran.outcomes[0].code ?? 'done'
  }
  for (let n = 0; (await leader.catchUp()).bytes <= 400_000 && n < 1000; n++)
    await write(leader, 'SELECT 1', 100, `${n}`.padEnd(250))
  t.ok((await follower.catchUp()).bytes > 400_000)
  t.ok(leader.view.database.bytes < 200_000)
  t.equal(await write(follower, insert(1, 'zeroblob(20000)'), 1), 'done')
  t.equal(await write(follower, insert(2, 'zeroblob(200000)'), 1), 'MACHINE_FULL')
})
