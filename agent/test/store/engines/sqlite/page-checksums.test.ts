// tier: rest

import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import t, { type Test } from 'tap'
import { Prng } from '../../../../src/lib/pure/prng.ts'
import { MachineDamaged } from '../../../../src/sdk/engine/state-machine.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import type { FileSnapshotView } from '../../../../src/store/engines/sqlite/snapshots.ts'
import { seedOf } from '../../../seed.ts'
import { sized } from '../../../tier.ts'
import { IDENTITY, NONE } from '../entries.ts'
import { digestOfAllQueries, fillingEntries } from '../kv/filled-machine.ts'
import { tamperDatabase } from './tamper.ts'

t.setTimeout(180_000)

const KEYS = 2_000
const FEW_KEYS = 500
const RANDOM_FLIPS = sized(30, 300)
/** A quarter of a page: pages of early versions had this size. */
const BLOCK_BYTES = 2048

interface Flips {
  readonly name: string
  readonly offsets: Iterable<number>
  /** digests of the states that the database may have after it was opened */
  readonly validStates: ReadonlySet<string>
  readonly keys?: number
}

/** How often a database with a flipped bit was refused, and how often it was opened. */
interface Outcome {
  refused: number
  opened: number
}

/** Opens the database and returns a digest of its state, or the error if it is damaged. */
async function openAndRead(directory: string, keys = KEYS): Promise<MachineDamaged | string> {
  const file = join(directory, 'kv.sqlite')
  const machine = new KvStateMachine({ file })
  try {
    await machine.open(IDENTITY)
    return digestOfAllQueries(machine, keys)
  } catch (error) {
    if (error instanceof MachineDamaged) return error
    throw error
  } finally {
    await machine.close()
  }
}

/**
 * Opens a fresh copy of `source` for each offset, after flipping one bit at that offset of the file
 * `name`.
 */
async function flipBits(
  t: Test,
  source: string,
  { name, offsets, validStates, keys = KEYS }: Flips,
): Promise<Outcome> {
  const outcome = { refused: 0, opened: 0 }
  const directory = join(t.testdirName, 'flipped')
  for (const offset of offsets) {
    rmSync(directory, { recursive: true, force: true })
    cpSync(source, directory, { recursive: true })
    const bytes = readFileSync(join(directory, name))
    bytes[offset] = (bytes[offset] ?? 0) ^ (1 << (offset % 8))
    writeFileSync(join(directory, name), bytes)
    const found = await openAndRead(directory, keys)
    if (typeof found === 'string') {
      outcome.opened += 1
      if (!validStates.has(found)) t.fail(`${name}, byte ${offset}: the state is wrong`)
    } else {
      outcome.refused += 1
      if (!found.file.startsWith(join(directory, 'kv.sqlite'))) t.fail(found.message)
    }
  }
  t.comment(`${name}: ${JSON.stringify(outcome)}`)
  return outcome
}

/**
 * Random offsets, all of the database header, and some in each block: where a page has its header,
 * its cell pointers, and its last cells.
 */
function chooseOffsets(bytes: Buffer, prng: Prng): Set<number> {
  const offsets = new Set<number>()
  for (let count = 0; count < RANDOM_FLIPS; count++) offsets.add(prng.between(0, bytes.length - 1))
  for (let block = 0; block < bytes.length; block += BLOCK_BYTES * sized(7, 1)) {
    const header = block === 0 ? 100 : block
    offsets.add(header + prng.between(0, 7))
    offsets.add(header + prng.between(8, 15))
    offsets.add(block + BLOCK_BYTES - 1 - prng.between(0, 40))
  }
  for (let at = 0; at < 100; at += sized(3, 1)) offsets.add(at)
  return offsets
}

/** Writes a database, closes it, and returns a digest of its state. */
async function writeDatabase(directory: string): Promise<string> {
  mkdirSync(directory, { recursive: true })
  const machine = new KvStateMachine({ file: join(directory, 'kv.sqlite') })
  await machine.open(IDENTITY)
  const entries = fillingEntries(KEYS, 1)
  for (let from = 0; from < entries.length; from += 500) {
    await machine.apply(entries.slice(from, from + 500), NONE)
    if (from % 1500 === 0) await machine.checkpoint()
  }
  const state = digestOfAllQueries(machine, KEYS)
  await machine.close()
  return state
}

t.test('a flipped bit anywhere in a closed database is detected when it is opened', async t => {
  const prng = new Prng(seedOf(t))
  const source = join(t.testdir(), 'closed')
  const validStates = new Set([await writeDatabase(source)])
  t.notOk(existsSync(join(source, 'kv.sqlite-wal')), 'there is no WAL')
  cpSync(source, join(t.testdirName, 'unchanged'), { recursive: true })
  t.ok(
    validStates.has(String(await openAndRead(join(t.testdirName, 'unchanged')))),
    'unchanged, the database opens',
  )
  const bytes = readFileSync(join(source, 'kv.sqlite'))
  const offsets = chooseOffsets(bytes, prng)
  const { refused, opened } = await flipBits(t, source, {
    name: 'kv.sqlite',
    offsets,
    validStates,
  })
  t.equal(opened, 0, 'every byte has a checksum')
  t.equal(refused, offsets.size)
})

t.test('a flipped bit in the checksum file is detected or has no effect', async t => {
  const prng = new Prng(seedOf(t))
  const source = join(t.testdir(), 'closed')
  const validStates = new Set([await writeDatabase(source)])
  const { length } = readFileSync(join(source, 'kv.sqlite.sums'))
  const offsets = Array.from({ length: sized(20, 100) }, () => prng.between(0, length - 1))
  await flipBits(t, source, {
    name: 'kv.sqlite.sums',
    offsets: [...offsets, 0, 8, 12, 16, 20, length - 1],
    validStates,
  })
})

type Checkpoint = 'none' | 'complete' | 'limited by a reader'

/**
 * Copies the files of an open database to `killed`, as SIGKILL would leave them. Returns digests of
 * all states that it had.
 */
async function copyOpenDatabase(directory: string, checkpoint: Checkpoint): Promise<Set<string>> {
  const live = join(directory, 'live')
  mkdirSync(live, { recursive: true })
  const machine = new KvStateMachine({ file: join(live, 'kv.sqlite') })
  await machine.open(IDENTITY)
  const validStates = new Set([digestOfAllQueries(machine, FEW_KEYS)])
  const entries = fillingEntries(FEW_KEYS, 2)
  for (let from = 0; from < entries.length; from += 100) {
    const view = (await machine.snapshot()) as FileSnapshotView // commits
    // `release` does not wait, and a view that is still closing limits the checkpoint.
    if (checkpoint !== 'limited by a reader') await view.close()
    await machine.apply(entries.slice(from, from + 100), NONE)
    validStates.add(digestOfAllQueries(machine, FEW_KEYS))
    if (from % 200 === 0 && checkpoint !== 'none') await machine.checkpoint()
    view.release()
  }
  const last = await machine.snapshot()
  last.release()
  mkdirSync(join(directory, 'killed'))
  for (const name of ['kv.sqlite', 'kv.sqlite-wal', 'kv.sqlite.sums']) {
    cpSync(join(live, name), join(directory, 'killed', name))
  }
  await machine.close()
  return validStates
}

for (const checkpoint of ['none', 'complete', 'limited by a reader'] as const) {
  t.test(
    `after SIGKILL (checkpoints: ${checkpoint}), a flipped bit is detected or costs only the last transactions`,
    async t => {
      const prng = new Prng(seedOf(t))
      const validStates = await copyOpenDatabase(t.testdir(), checkpoint)
      const source = join(t.testdirName, 'killed')
      cpSync(source, join(t.testdirName, 'unchanged'), { recursive: true })
      t.ok(
        validStates.has(String(await openAndRead(join(t.testdirName, 'unchanged'), FEW_KEYS))),
        'unchanged, the database opens',
      )
      let refused = 0
      for (const name of ['kv.sqlite-wal', 'kv.sqlite']) {
        const { length } = readFileSync(join(source, name))
        const random = Array.from({ length: 40 }, () => prng.between(0, length - 1))
        const offsets = [...random, 0, 9, 17, 25, 31]
        const keys = FEW_KEYS
        const outcome = await flipBits(t, source, { name, offsets, validStates, keys })
        if (name === 'kv.sqlite-wal') refused += outcome.refused
      }
      if (checkpoint === 'limited by a reader') {
        t.ok(refused > 0, 'a damaged WAL is detected if a checkpoint has moved a part of it')
      } else {
        t.equal(refused, 0, 'a damaged WAL loses its end only, and the Raft log has those entries')
      }
    },
  )
}

t.test('after SIGKILL, reading the database with sqlite3 does no harm', async t => {
  const live = join(t.testdirName, 'live')
  t.testdir({ live: {} })
  const machine = new KvStateMachine({ file: join(live, 'kv.sqlite') })
  t.teardown(() => machine.close())
  await machine.open(IDENTITY)
  await machine.apply(fillingEntries(FEW_KEYS, 1), NONE)
  await (await machine.snapshot()).release() // commits
  const state = digestOfAllQueries(machine, FEW_KEYS)

  /** As sqlite3 does: the last connection that closes moves the WAL into the database. */
  const openLikeOperator = (directory: string, sql: string) => {
    const db = new Database(join(directory, 'kv.sqlite'))
    db.exec(sql)
    db.close()
    t.notOk(existsSync(join(directory, 'kv.sqlite-wal')), 'the WAL is gone')
  }
  const killed = (name: string) => {
    const directory = join(t.testdirName, name)
    cpSync(live, directory, { recursive: true })
    return directory
  }

  const read = killed('read')
  openLikeOperator(read, 'SELECT count(*) FROM _raft')
  openLikeOperator(read, 'SELECT count(*) FROM _raft')
  t.equal(await openAndRead(read, FEW_KEYS), state)
  t.strictSame(readdirSync(read).sort(), ['kv.sqlite', 'kv.sqlite.lock', 'kv.sqlite.sums'])
  openLikeOperator(read, 'SELECT count(*) FROM _raft')
  t.equal(await openAndRead(read, FEW_KEYS), state, 'nor after a regular stop')

  const changed = { message: /another program has, such as sqlite3/ }
  const written = killed('written')
  openLikeOperator(written, 'CREATE TABLE mine(a)')
  t.match(await openAndRead(written, FEW_KEYS), changed)
  const writtenLater = killed('written-later')
  openLikeOperator(writtenLater, 'SELECT count(*) FROM _raft')
  openLikeOperator(writtenLater, 'CREATE TABLE mine(a)')
  t.match(await openAndRead(writtenLater, FEW_KEYS), changed)
})

t.test(
  'a page that changes on disk while the database is open is not copied to other nodes',
  async t => {
    const directory = t.testdir()
    const state = await writeDatabase(directory)
    const file = join(directory, 'kv.sqlite')
    const machine = new KvStateMachine({ file })
    t.teardown(() => machine.close())
    await machine.open(IDENTITY)
    t.equal(digestOfAllQueries(machine, KEYS), state)
    const bytes = readFileSync(file)
    const at = bytes.indexOf('service/6/key-1000')
    t.ok(at > 0)
    bytes[at] = (bytes[at] ?? 0) ^ 4
    writeFileSync(file, bytes)
    const view = await machine.snapshot()
    await t.rejects(view.writeTo(join(directory, 'copy')), { name: 'MachineDamaged', file })
    view.release()
  },
)

t.test('a flipped bit anywhere in a snapshot is detected by inspect', async t => {
  const prng = new Prng(seedOf(t))
  const directory = t.testdir()
  await writeDatabase(directory)
  const machine = new KvStateMachine({ file: join(directory, 'kv.sqlite') })
  t.teardown(() => machine.close())
  await machine.open(IDENTITY)
  const view = await machine.snapshot()
  const file = join(directory, 'snapshot')
  await view.writeTo(file)
  view.release()
  const bytes = readFileSync(file)
  const changed = join(directory, 'changed')
  const offsets = Array.from({ length: sized(40, 200) }, () => prng.between(0, bytes.length - 1))
  for (const at of [...offsets, 0, 18, 27, 100, bytes.length - 1, bytes.length - 20]) {
    const flipped = Buffer.from(bytes)
    flipped[at] = (flipped[at] ?? 0) ^ (1 << (at % 8))
    writeFileSync(changed, flipped)
    const found = await machine.inspect(changed).catch(error => error)
    const refused = found instanceof MachineDamaged && found.file === changed
    if (!refused) t.fail(`byte ${at}: ${String(found)}`)
  }
  t.match(await machine.inspect(file), machine.applied())
})

t.test('a database without checksums is verified by its values and gets checksums', async t => {
  const directory = t.testdir()
  const state = await writeDatabase(directory)
  const file = join(directory, 'kv.sqlite')
  tamperDatabase(file, 'UPDATE _raft SET schema_version = 3')
  const machine = new KvStateMachine({ file })
  await machine.open(IDENTITY)
  t.equal(digestOfAllQueries(machine, KEYS), state)
  await machine.close()
  t.ok(existsSync(`${file}.sums`))
  tamperDatabase(
    file,
    `UPDATE _raft SET schema_version = 3; UPDATE kv SET value = zeroblob(3) WHERE key = (SELECT min(key) FROM kv)`,
  )
  await t.rejects(async () => new KvStateMachine({ file }).open(IDENTITY), {
    name: 'MachineDamaged',
    file,
  })
})
