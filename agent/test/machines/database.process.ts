// runs: calm

/** A state machine with a database on real nodes: deployments, limits, damage, the operators' commands, and nodes that come later. */
import { copyFileSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import Database from 'better-sqlite3'
import t from 'tap'
import { writeAgentConfig } from '../../../scripts/lib/agent-server.ts'
import { type NodePlace, placeOf } from '../../../scripts/lib/layout.ts'
import { machineDirectories } from '../../../scripts/lib/machine-processes.ts'
import { down, kill, start } from '../../../scripts/lib/operations.ts'
import { restoreCluster } from '../../../scripts/lib/restoration.ts'
import { until } from '../../../scripts/lib/until.ts'
import { cli } from '../sites/certificates/sites.ts'
import { longTest, pace } from '../tier.ts'
import { CALM, signalProcess, startCluster, temporaryDirectory } from '../whole-cluster/harness.ts'
import { machinePid, Operator, post, send } from './deployed.ts'

t.setTimeout(10 * 60_000)

const TABLE = 'CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, body BLOB)'
const INDEX = 'CREATE INDEX bodies ON notes (body)'

const notes = (
  migrations: string[],
  name = 'notes',
) => `import { defineMachine } from 'raft-nginx/machine'
const add = (db, { bytes = 10 }) => db.prepare('INSERT INTO notes (body) VALUES (randomblob(?))').run(bytes).lastInsertRowid
export default defineMachine({
  name: '${name}',
  migrations: ${JSON.stringify(migrations)},
  commands: {
    add,
    fail(db) { add(db, {}); throw new Error('half done') },
    loop(db) { add(db, {}); for (;;); },
    drop: (db, { id }) => db.prepare('DELETE FROM notes WHERE id = ?').run(id).changes,
  },
  queries: { count: db => db.prepare('SELECT count(*) FROM notes').pluck().get() },
})`

const inMemory = (name: string) => `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({ name: '${name}', state: () => ({ notes: new Map([[7, 'seven']]) }), commands: { clear: ({ notes }) => notes.clear() } })`

const cluster = await startCluster(t, { peers: 'tls' }, CALM)
const operator = new Operator(t, cluster)
const files = temporaryDirectory(t)
const [first] = cluster.nodes as [NodePlace]
let added = 0

const counts = async () => [...new Set(await operator.everywhere('notes/count'))].map(Number)
const select = async (sql: string, name = 'notes') =>
  JSON.parse(await operator.run('--json', 'machine', 'query', name, sql)).rows

async function add(node: NodePlace, bytes = 10): Promise<number> {
  const { status, text } = await post(node, 'notes/add', { bytes })
  if (status !== 200) throw new Error(`${status} ${text}`)
  added++
  return Number(text)
}

t.test('a command is stored whole, or not at all', async t => {
  t.match(await operator.deploy('notes.mjs', notes([TABLE])), /1 new migration\nruns on 3 nodes/)
  await add(first, 2_000_000)
  const [failed, looped] = await Promise.all([
    post(first, 'notes/fail'),
    post(first, 'notes/loop'),
    add(first),
    add(first),
  ])
  t.equal(failed.status, 500)
  t.match(looped, { status: 500, text: /time limit/ })
  t.strictSame(await counts(), [added])
})

t.test('migrations are stored with their code, and no request fails for them', async t => {
  let isDeploying = true
  const visits = Promise.all(
    cluster.nodes.map(async node => {
      for (; isDeploying; await pace()) await add(node)
    }),
  )
  const indexes = () => select("SELECT name FROM pragma_index_list('notes')")
  const tooStrict = notes([TABLE, INDEX, 'CREATE UNIQUE INDEX one ON notes (length(body))'])
  try {
    for (const flags of [['--dry-run'], []])
      t.match(await operator.tryDeploy('notes.mjs', tooStrict, ...flags), {
        code: 1,
        stderr: /migration 3 .* UNIQUE/,
      })
    await operator.deploy('notes.mjs', notes([TABLE, INDEX]), '--dry-run')
    t.strictSame(await indexes(), [])
    await operator.deploy('notes.mjs', notes([TABLE, INDEX]), '--max-state', '24')
  } finally {
    isDeploying = false
  }
  await visits
  t.strictSame(await indexes(), [['bodies']])
  t.strictSame(await counts(), [added])
  t.strictSame((await operator.shown('notes')).errors, [])
})

t.test('at the limit, commands that delete still work', async t => {
  const id = await add(first, 8_000_000)
  t.match((await operator.shown('notes')).problems, [{ name: 'size/notes' }])
  t.match(await post(first, 'notes/add', { bytes: 3_000_000 }), { status: 507, text: /24 MiB/ })
  t.equal((await post(first, 'notes/drop', { id })).text, '1\n')
  added--
  await add(first, 3_000_000)
  t.strictSame(await counts(), [added])
})

t.test('a file that is damaged or deleted is replaced', async t => {
  const leader = await cluster.leader()
  const [stopped, other] = cluster.others(leader) as [NodePlace, NodePlace]
  await until('copies are deleted', () => machineDirectories(leader).length === 1)
  await kill(stopped)
  for (const node of [leader, stopped]) {
    const file = join(machineDirectories(node)[0] as string, 'data.sqlite')
    writeFileSync(file, readFileSync(file).fill(7, 20_000, 900_000))
  }
  // In one step, because the machine's process creates its file again as soon as that is missing.
  renameSync(join(other.dataDirectory, 'modules'), join(files, 'deleted'))
  await add(leader)
  await start(cluster.place, stopped)
  signalProcess(machinePid(leader, 'notes'), 'SIGKILL')
  t.strictSame(await counts(), [added])
  const { errors } = await operator.shown('notes')
  const noticed = errors.flatMap(({ part, nodes }) => (part === 'database file' ? nodes : []))
  t.equal(new Set(noticed).size, 3)
})

longTest('a leader whose file takes long to build hands over', async t => {
  const hold = join(files, 'hold')
  const slowDisk = `import fs from 'node:fs'
    fs.fdatasync = (file, done) => fs.existsSync('${hold}') ? setTimeout(fs.fdatasync, 50, file, done) : done()`
  const large = notes([TABLE, 'INSERT INTO notes VALUES (1, zeroblob(10000000))'], 'slow')
  await operator.deploy('slow.mjs', `${slowDisk}\n${large}`)
  const leader = await cluster.leader()
  writeFileSync(hold, '')
  rmSync(join(leader.dataDirectory, 'modules'), { recursive: true })
  await until('another node leads', async () => (await cluster.leader()).id !== leader.id)
  t.match(await operator.run('machine', 'show', 'slow'), /starting/)
  t.equal((await post(leader, 'slow/add')).status, 200)
  rmSync(hold)
  t.equal((await send(leader, 'slow/count?consistent')).text, '2\n')
  await operator.run('machine', 'remove', 'slow', '--yes')
})

t.test('an export is an ordinary file, and can replace the data', async t => {
  t.match(await cli(cluster.nodes, 'machine', 'query', 'notes', 'DELETE FROM notes'), {
    code: 1,
    stderr: /only one SELECT/,
  })
  const file = join(files, 'notes.db')
  await operator.run('machine', 'export', 'notes', file)
  const db = new Database(file)
  t.teardown(() => db.close())
  t.equal(db.pragma('integrity_check', { simple: true }), 'ok')
  t.equal(db.prepare('SELECT count(*) FROM notes').pluck().get(), added)

  // As an application may have it: with other settings, and a last change that is only in the WAL.
  db.exec('PRAGMA page_size = 1024; PRAGMA auto_vacuum = FULL; VACUUM; PRAGMA journal_mode = WAL')
  added -= db.prepare('DELETE FROM notes WHERE length(body) > 10').run().changes
  t.match(await operator.tryDeploy('notes.mjs', notes([TABLE, INDEX]), '--from', file), {
    code: 1,
    stderr: /would replace.*--yes/,
  })
  await operator.deploy('notes.mjs', notes([TABLE, INDEX]), '--from', file, '--yes')
  await add(first, 1_000_000)
  t.strictSame(await counts(), [added])
})

function tryImport(file: string) {
  return operator.tryDeploy('notes.mjs', notes([TABLE, INDEX]), '--from', file, '--yes')
}

t.test('a damaged file replaces nothing', async t => {
  const db = new Database(':memory:')
  db.exec(`${TABLE}; ${INDEX}; INSERT INTO notes VALUES (1, 'first')`)
  const whole = db.serialize()
  // Its end is in the last page, whose bytes SQLite cannot check.
  const long = db.exec(`INSERT INTO notes VALUES (2, printf('%.20000c', 'x'))`).serialize()
  const otherRow = Buffer.from(whole)
  otherRow.write('other', whole.indexOf('first'))
  const file = join(files, 'damaged.db')
  for (const [content, stderr] of [
    [whole.subarray(0, -1), /cut off within a page/],
    [long.subarray(0, -100), /cut off within a page/],
    [long.subarray(0, -4096), /cut off or damaged/],
    [long.subarray(0, 50), /cut off or damaged|neither/],
    [long.subarray(0, 1), /neither a SQLite database nor JSON/],
    ['\n', /neither a SQLite database nor JSON/],
    ['', /the file is empty/],
    [`BEGIN; ${TABLE}; COMMIT;`, /sqlite3 new.db < dump.sql/],
    [gzipSync(whole), /unpack it/],
    ['{"error":"not found"}', /no migration of the state machine reads the table "imported"/],
    [otherRow, /damaged: .*missing from index/],
  ] as const) {
    writeFileSync(file, content)
    t.match(await tryImport(file), { code: 1, stderr }, `${content.length} bytes`)
  }
  t.match(await tryImport(files), { code: 1, stderr: /not a regular file/ })
  t.strictSame(await counts(), [added])
})

t.test('nor does a copy that lacks its WAL, or was made within a transaction', async t => {
  for (const [mode, copied, stderr] of [
    ['WAL', [''], /no tables.*-wal file/],
    ['DELETE', ['', '-journal'], /-journal file has an unfinished transaction/],
  ] as const) {
    const file = join(files, `${mode}.db`)
    const db = new Database(file)
    // With so small a cache, the transaction writes to the file before it commits.
    db.exec(`PRAGMA journal_mode = ${mode}; PRAGMA cache_size = 1; ${TABLE}`)
    db.exec('BEGIN; INSERT INTO notes VALUES (1, randomblob(200000))')
    for (const suffix of copied) copyFileSync(`${file}${suffix}`, `${file}.copy${suffix}`)
    db.close()
    t.match(await tryImport(`${file}.copy`), { code: 1, stderr }, mode)
  }
  t.strictSame(await counts(), [added])
})

t.test('an application moves in with the migrations that have made its file', async t => {
  const migrations = [`DROP TABLE IF EXISTS notes; ${TABLE}`, INDEX]
  const file = join(files, 'application.db')
  new Database(file).exec(`${TABLE}; INSERT INTO notes VALUES (1, 'kept')`).close()
  const deploy = (...flags) => operator.tryDeploy('app.mjs', notes(migrations, 'app'), ...flags)
  t.match(await deploy('--migrated-to', '1'), { code: 2, stderr: /needs --from/ })
  t.match(await deploy('--from', file, '--dry-run'), {
    code: 1,
    stderr: /drops or rebuilds notes in the imported file.*--migrated-to/,
  })
  t.match(await deploy('--from', file, '--migrated-to', '1'), {
    code: 0,
    stdout: /1 new migration\ntaken as done: migration 1 /,
  })
  t.strictSame(await select('SELECT * FROM notes', 'app'), [[1, 'kept']])
  await operator.run('machine', 'remove', 'app', '--yes')
})

t.test('a state moves from memory to a database only by an export', async t => {
  t.match(await operator.tryDeploy('notes.mjs', inMemory('notes')), {
    code: 1,
    stderr: /notes has a database/,
  })
  await operator.deploy('old.mjs', inMemory('old'))
  const copy =
    "INSERT INTO notes SELECT value ->> 0, value ->> 1 FROM imported, json_each(imported.json, '$.notes')"
  const next = notes([TABLE, copy], 'old')
  t.match(await operator.tryDeploy('old.mjs', next), { code: 1, stderr: /machine export/ })
  const file = join(files, 'old.json')
  await operator.run('machine', 'export', 'old', file)
  await operator.deploy('old.mjs', next, '--from', file, '--yes')
  t.strictSame(await select('SELECT * FROM notes', 'old'), [[7, 'seven']])
  await operator.run('machine', 'remove', 'old', '--yes')
  const followers = cluster.others(await cluster.leader())
  await until('its files are deleted', () =>
    followers.every(node => machineDirectories(node).length === 1),
  )
})

t.test('an edge, a new member and a backup have the database', async t => {
  await add(await cluster.addEdge('node3'))
  await cluster.add('node4', { settings: CALM })
  t.strictSame(await counts(), [added])

  const file = join(files, 'backup.sqlite')
  await operator.run('backup', file)
  await down(cluster.place.directory)
  const directory = temporaryDirectory(t)
  t.teardown(() => down(directory))
  const shape = { ...cluster.place.shape, nodes: 1, edges: [], joined: [], left: [] }
  const place = await restoreCluster(placeOf(directory, shape), file)
  const [restored] = place.nodes as [NodePlace]
  await add(restored)
  t.equal(Number((await send(restored, 'notes/count?consistent')).text), added)

  await kill(restored)
  rmSync(join(restored.dataDirectory, 'modules'), { recursive: true })
  writeAgentConfig(place, restored, { allow_machines: false })
  await start(place, restored)
  const exported = join(files, 'restored.db')
  t.match(await cli([restored], 'machine', 'export', 'notes', exported), { code: 0 })
  t.match(await send(restored, 'notes/count'), { status: 503, text: /allow_machines/ })
  const copy = new Database(exported, { readonly: true })
  t.teardown(() => void copy.close())
  const count = copy.prepare('SELECT count(*) FROM notes').pluck().get()
  t.equal(count, added, 'a host that runs no state machines exports the database')
})
