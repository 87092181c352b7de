// tier: rest

import t from 'tap'
import type { CommittedEntry, StateMachine } from '../../../src/sdk/engine/state-machine.ts'
import { KvStateMachine } from '../../../src/store/engines/kv/kv-state-machine.ts'
import { encodeCommand } from '../../../src/store/engines/sql/command.ts'
import { SqlStateMachine } from '../../../src/store/engines/sql/sql-state-machine.ts'
import { seedOf } from '../../seed.ts'
import { entry, IDENTITY, NONE } from './entries.ts'
import { fillingEntries } from './kv/filled-machine.ts'

const SEEDS = Array.from({ length: 60 }, (_, at) => at)

async function hashesOf(machine: StateMachine<never, unknown>): Promise<string[]> {
  const hashes: string[] = []
  for (const seed of SEEDS) {
    hashes.push(Buffer.from((await machine.hashContent?.(seed)) ?? []).toString('hex'))
  }
  return hashes
}

async function fill(
  machine: StateMachine<never, unknown>,
  entries: readonly CommittedEntry[],
  batch: number,
): Promise<void> {
  await machine.open(IDENTITY)
  t.teardown(() => machine.close())
  for (let at = 0; at < entries.length; at += batch) {
    await machine.apply(entries.slice(at, at + batch), NONE)
    // Some rows are written early, others late.
    if (at % 5 === 0) await machine.hashContent?.(at)
  }
}

t.test(
  'replicas with the same keys have the same hashes, and one other value changes some',
  async t => {
    const entries = fillingEntries(2_500, seedOf(t))
    const one = new KvStateMachine({ file: null })
    const other = new KvStateMachine({ file: `${t.testdir()}/kv.sqlite` })
    const wrong = new KvStateMachine({ file: null })
    await fill(one, entries, 100)
    await fill(other, entries, 7)
    await fill(wrong, entries.toSpliced(-40, 1, entry(entries.length - 39, 1, null)), 100)
    const hashes = await hashesOf(one)
    t.strictSame(await hashesOf(other), hashes)
    t.ok(new Set(hashes).size > 20, 'different seeds select different rows')
    t.notSame(await hashesOf(wrong), hashes)
  },
)

t.test(
  'replicas with the same tables have the same hashes, and one other id changes some',
  async t => {
    const commands = (id: string) => [
      'CREATE TABLE a(x, y)',
      'CREATE TABLE b(id INTEGER PRIMARY KEY AUTOINCREMENT, x REAL, y BLOB)',
      'CREATE TABLE c(k TEXT COLLATE NOCASE, l, x, PRIMARY KEY(k, l)) WITHOUT ROWID',
      'CREATE TABLE d(rowid, _rowid_, oid)',
      "INSERT INTO a VALUES(1, 'one'), (2.5, NULL), (3, zeroblob(200000))",
      'INSERT INTO a(rowid, x) VALUES(9223372036854775807, 1)',
      `INSERT INTO b(id, x, y) VALUES(${id}, 0.1, x'00ff'), (-5, 1e300, 'text')`,
      "INSERT INTO c VALUES('b', 1, 2), ('A', 2, 3), ('a', 1, 4)",
      'INSERT INTO d VALUES(1, 1, 1), (1, 1, 1)',
      'CREATE VIEW v AS SELECT * FROM a',
    ]
    const entriesWith = (id: string) =>
      commands(id).map((sql, at) => {
        const statements = [{ sql, params: [] }]
        return entry(at + 1, 1, encodeCommand({ statements, transaction: true }))
      })
    const [one, other, wrong] = [null, t.testdir(), null].map(
      directory => new SqlStateMachine({ directory }),
    ) as [SqlStateMachine, SqlStateMachine, SqlStateMachine]
    await fill(one, entriesWith('17'), 3)
    await fill(other, entriesWith('17'), 1)
    await fill(wrong, entriesWith('18'), 3)
    const hashes = await hashesOf(one)
    t.strictSame(await hashesOf(other), hashes)
    t.notSame(await hashesOf(wrong), hashes)
  },
)
