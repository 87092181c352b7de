// tier: rest

/** Transactions of nothing but fast-path sets, which another thread commits. */

import { deepEqual, equal, ok } from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import Database from 'better-sqlite3'
import t, { type Test } from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { Prng } from '../../../../src/lib/pure/prng.ts'
import type { CommittedEntry } from '../../../../src/sdk/engine/state-machine.ts'
import { encodeCommand } from '../../../../src/store/api/kv/command.ts'
import type { KvQuery } from '../../../../src/store/api/kv/query.ts'
import { operation } from '../../../../src/store/api/kv/transaction.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { seedOf } from '../../../seed.ts'
import { sized } from '../../../tier.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'
import { setText, text } from './kv-subject.ts'

t.setTimeout(180_000)

const ALL: KvQuery = { kind: 'page', after: null, bytesMax: Number.MAX_SAFE_INTEGER }

async function opened(file: string | null): Promise<KvStateMachine> {
  const machine = new KvStateMachine({ file })
  await machine.open(IDENTITY)
  return machine
}

/** Makes Buffer and Uint8Array equal. */
function comparable(answer: unknown): string {
  return JSON.stringify(answer, function (this: Record<string, unknown>, name) {
    const value = this[name]
    if (value instanceof Uint8Array) return Buffer.from(value).toString('latin1')
    return typeof value === 'bigint' ? String(value) : value
  })
}

/** A state machine in a file, and one in memory that gets the same entries and defers nothing. */
async function twins(t: Test, seed: number) {
  const prng = new Prng(seed)
  const directory = mkdtempSync(join(t.testdirName, 'twins-'))
  const file = join(directory, 'kv.db')
  const machine = await opened(file)
  const plain = await opened(null)
  const log: CommittedEntry[] = []
  const name = () => `k${prng.between(0, 3_000)}`
  const apply = async (commands: readonly Uint8Array[]) => {
    const batch = commands.map((command, at) => entry(log.length + at + 1, 1, command))
    log.push(...batch)
    deepEqual(await machine.apply(batch, NONE), await plain.apply(batch, NONE))
  }
  const sets = (count: number) =>
    apply(Array.from({ length: count }, (_, at) => setText(name(), `${log.length + at}`)))
  const compare = (query: KvQuery) =>
    equal(comparable(machine.query(query)), comparable(plain.query(query)))
  return { prng, directory, file, machine, plain, log, name, apply, sets, compare }
}

function storedIndex(file: string): number {
  const db = new Database(file, { readonly: true })
  const index = db.prepare<[], number>('SELECT applied_index FROM _raft').pluck().get()
  db.close()
  return index ?? 0
}

t.test(
  'reads and further sets go on while a transaction is committed, and checkpointed',
  async t => {
    t.testdir()
    const { machine, plain, file, name, sets, compare, log } = await twins(t, seedOf(t))
    let turns = 0
    for (let round = 0; round < sized(4, 20); round++) {
      await sets(2_000)
      const index = log.length
      const checkpoint = machine.checkpoint()
      let isDone = false
      void checkpoint.then(() => {
        isDone = true
      })
      for (; !isDone; await setImmediate(), turns++) {
        await sets(5)
        for (let read = 0; read < 20; read++) compare({ kind: 'get', key: text(name()) })
      }
      const durable = (await checkpoint).index
      ok(durable >= index && durable < log.length, 'later sets wait for the next commit')
      equal(storedIndex(file), durable)
    }
    t.ok(turns > 0, `${turns} batches meanwhile`)
    compare(ALL)
    await Promise.all([machine.close(), plain.close()])
  },
)

t.test('whatever needs the tables waits for the thread, at any moment of a checkpoint', async t => {
  t.testdir()
  const seed = seedOf(t)
  for (let round = 0; round < sized(12, 80); round++) {
    const { prng, machine, plain, name, apply, sets, compare } = await twins(t, seed + round)
    await sets(2_000)
    await machine.checkpoint()
    await sets(2_000)
    const checkpoint = machine.checkpoint()
    for (let turn = prng.between(0, 2) * prng.between(0, 200); turn > 0; turn--) {
      await setImmediate()
      await sets(3)
    }
    const keys: KvQuery = { kind: 'rows', scope: { kind: 'prefix', bytes: text('k1') } }
    const actions = [
      () => compare(keys),
      async () =>
        equal(comparable(await machine.queryInTurns(keys)), comparable(plain.query(keys))),
      () => apply([encodeCommand({ kind: 'delete', key: text(name()) })]),
      async () => deepEqual(await machine.hashContent(round), await plain.hashContent(round)),
    ]
    await actions[round % actions.length]?.()
    await sets(10)
    await checkpoint
    compare(ALL)
    await Promise.all([machine.close(), plain.close()])
  }
  t.pass('with the same results')
})

t.test(
  'after a kill, the stored state and the rest of the log give the same rows and changes',
  async t => {
    t.testdir()
    const { machine, plain, file, directory, sets, log } = await twins(t, seedOf(t))
    await sets(5_000)
    await until('it commits by itself', () => storedIndex(file) === 5_000)
    await sets(1_000)
    const copy = join(t.testdirName, 'killed')
    // In another process: SQLite loses its file locks when this one closes the files.
    execFileSync('cp', ['-a', directory, copy])
    const again = await opened(join(copy, 'kv.db'))
    t.equal(again.applied().index, 5_000)
    await again.apply(log.slice(5_000), NONE)
    t.equal(comparable(again.query(ALL)), comparable(plain.query(ALL)))
    t.same(again.applied().chainHash, plain.applied().chainHash)
    t.equal(comparable(again.changes.read(0, 6_000)), comparable(plain.changes.read(0, 6_000)))
    await Promise.all([machine.close(), plain.close(), again.close()])
  },
)

t.test('the hash of the content is the same whether rows are buffered or stored', async t => {
  t.testdir()
  const { prng, machine, plain, name, apply, sets, compare } = await twins(t, seedOf(t))
  const id = '0b3c1f6e-0000-4000-8000-000000000000'
  const session = {
    id,
    name: '',
    node: 'n',
    behavior: 'release',
    ttlMs: 0,
    lockDelayMs: 0,
  } as const
  const value = () => 'v'.repeat([0, 0, 5, 70_000][prng.between(0, 4)] ?? 0)
  for (let round = 0; round < sized(20, 100); round++) {
    if (round === 15) {
      const operations = [operation('lock', text('k1'), { session: id, flags: 7n })]
      const commands = [
        { kind: 'create-session', session },
        { kind: 'transaction', operations },
      ] as const
      await apply(commands.map(encodeCommand))
    }
    await sets(prng.between(1, 1_500))
    await apply([setText(name(), value()), setText('k1', value()), setText(`é${round}`, '')])
    plain.query(ALL)
    for (let seed = round * 10; seed < round * 10 + 10; seed++)
      deepEqual(await machine.hashContent(seed), await plain.hashContent(seed))
    if (round % 4 === 3) await machine.checkpoint()
  }
  compare(ALL)
  await Promise.all([machine.close(), plain.close()])
  t.pass('in all rounds')
})

t.test('renewals of a session are deferred too, and stored', async t => {
  const file = join(t.testdir(), 'kv.db')
  const id = '0b3c1f6e-0000-4000-8000-000000000000'
  const session = {
    id,
    name: '',
    node: 'n',
    behavior: 'release',
    ttlMs: 9,
    lockDelayMs: 0,
  } as const
  const first = await opened(file)
  await first.apply([entry(1, 1, encodeCommand({ kind: 'create-session', session }))], NONE)
  await first.close()
  const machine = await opened(file)
  const renewal = (index: number) => entry(index, 1, encodeCommand({ kind: 'renew-session', id }))
  const renewedAt = (one: KvStateMachine) =>
    one.query({ kind: 'sessions', id }).sessions[0]?.renewIndex
  const sets = Array.from({ length: 998 }, (_, at) => entry(at + 2, 1, setText(`k${at}`, '')))
  await machine.apply([...sets, renewal(1_000)], NONE)
  const checkpoint = machine.checkpoint()
  await setImmediate()
  await machine.apply([renewal(1_001)], NONE)
  t.equal((await checkpoint).index, 1_000, 'the second one did not wait for the thread')
  t.equal(renewedAt(machine), 1_001)
  t.match(machine.query({ kind: 'lifetimes' }).lifetimes, [{ kind: 'session', index: 1_001 }])
  await machine.close()
  const again = await opened(file)
  t.equal(renewedAt(again), 1_001)
  await again.close()
})

t.test('a commit that fails in the thread ends the state machine', async t => {
  t.testdir()
  const { machine, plain, file, sets } = await twins(t, seedOf(t))
  await sets(2_000)
  const other = new Database(file)
  other.exec('BEGIN IMMEDIATE')
  await t.rejects(machine.checkpoint(), { code: 'SQLITE_BUSY' })
  other.close()
  t.throws(() => machine.query({ kind: 'get', key: text('k1') }), { code: 'SQLITE_BUSY' })
  await Promise.all([machine.close(), plain.close()])
  const again = await opened(file)
  t.equal(again.applied().index, 0, 'nothing of it is stored')
  await again.close()
})
