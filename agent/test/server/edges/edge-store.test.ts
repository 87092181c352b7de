import { hash } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { asLogIndex, asTerm, type Entry } from '../../../src/raft/types.ts'
import type { SignedBatch } from '../../../src/server/edges/feed/feed-api.ts'
import { BatchFiles } from '../../../src/server/edges/node/batch-files.ts'
import { EdgeStore, type EdgeStoreOptions } from '../../../src/server/edges/node/edge-store.ts'
import { KvStateMachine } from '../../../src/store/engines/kv/kv-state-machine.ts'
import { encodeEnvelope } from '../../../src/store/node/envelope.ts'
import { IDENTITY } from '../../store/engines/entries.ts'
import { setText } from '../../store/engines/kv/kv-subject.ts'
import { ManualClock } from '../../store/node/manual-clock.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'

const DAY_MS = 86_400_000
const ALL = Number.POSITIVE_INFINITY
const silent = { info() {}, warn() {}, error() {} }

function batchOf(after: number, last: number, size = 0): SignedBatch {
  return { after, last, bytes: Buffer.from(JSON.stringify([after, last]).padEnd(size)) }
}

function entriesOf(bytes: Uint8Array): Entry[] {
  const [after, last] = JSON.parse(Buffer.from(bytes).toString())
  return Array.from({ length: last - after }, (_, at) => {
    const index = asLogIndex(after + at + 1)
    const payload = encodeEnvelope({
      timeMs: 1,
      idempotency: null,
      command: setText('k', `${index}`),
    })
    return { kind: 'command', index, term: asTerm(1), payload }
  })
}

const ends = (batches: readonly SignedBatch[]) => batches.map(({ last }) => last)

/** With a state machine in memory, which shows best what the files bring back. */
async function open(t: Test, directory: string, options: Partial<EdgeStoreOptions> = {}) {
  const machine = new KvStateMachine({ file: null })
  const store = new EdgeStore({
    machine,
    directory,
    entriesOf,
    identity: IDENTITY,
    inMemory: false,
    keep: null,
    clock: new ManualClock(),
    logger: silent,
    onFatal: error => t.error(error),
    ...options,
  })
  await store.open()
  t.teardown(() => store.close())
  const take = (after: number, last: number) => {
    const batch = batchOf(after, last)
    const fresh = entriesOf(batch.bytes).filter(({ index }) => index > store.position.index)
    return store.apply(fresh, batch)
  }
  return { store, machine, take }
}

t.test('batches are read from the one that has the next entry, also if they overlap', async t => {
  const files = new BatchFiles(temporaryDirectory(t), new ManualClock())
  t.teardown(() => files.close())
  files.append(batchOf(0, 3), 0)
  files.append(batchOf(2, 6), 3)
  files.append(batchOf(6, 7), 6)
  t.strictSame(ends(await files.read(0, ALL)), [3, 6, 7])
  t.strictSame(ends(await files.read(3, ALL)), [6, 7])
  t.strictSame(ends(await files.read(4, 1)), [6], 'at least one')
})

t.test('files go by bytes and by days, but not before the state is durable', async t => {
  let wallMs = 0
  const clock = Object.assign(new ManualClock(), { wallMs: () => wallMs })
  const files = new BatchFiles(temporaryDirectory(t), clock)
  for (let at = 0; at < 4; at++) files.append(batchOf(at, at + 1, 1024 * 1024), at)
  const limits = { applied: 4, ageMsMax: DAY_MS }
  files.trim({ ...limits, durable: 1, bytesMax: 0 })
  t.equal(files.oldest(), 1)
  files.trim({ ...limits, durable: 4, bytesMax: 2.5 * 1024 * 1024 })
  t.equal(files.oldest(), 2)
  t.strictSame(await files.read(1, ALL), [])
  wallMs += DAY_MS + 1
  files.trim({ ...limits, durable: 4, bytesMax: ALL })
  t.equal(files.oldest(), null)
})

t.test('a start applies what is whole, wherever the file was cut or changed', async t => {
  const source = temporaryDirectory(t)
  const { take } = await open(t, source)
  for (const last of [2, 4, 6]) await take(last - 2, last)
  const name = 'batches/0000000000000000.batches'
  const whole = fs.readFileSync(join(source, name))
  const record = whole.length / 3
  for (const at of [3, record + 5, record + 25, whole.length - 1]) {
    const changed = Buffer.from(whole).fill(0xff, at, at + 1)
    for (const content of [whole.subarray(0, at), changed]) {
      const directory = temporaryDirectory(t)
      fs.mkdirSync(join(directory, 'batches'))
      fs.writeFileSync(join(directory, name), content)
      const first = await open(t, directory)
      const reached = Math.floor(at / record) * 2
      t.equal(first.store.position.index, reached)
      await first.take(reached, 9)
      t.equal((await open(t, directory)).store.position.index, 9, 'and goes on from there')
    }
  }
})

t.test('a snapshot arrives across a restart, and is kept unchanged for children', async t => {
  const voter = await open(t, temporaryDirectory(t))
  await voter.take(0, 20)
  const view = await voter.machine.snapshot()
  const file = join(temporaryDirectory(t), 'snapshot')
  await view.writeTo(file)
  view.release()
  const content = fs.readFileSync(file)
  const { position } = voter.store
  const sha256 = hash('sha256', content)
  const header = { position, configuration: Buffer.of(), id: '', bytes: content.length, sha256 }
  const signed = { header, bytes: Buffer.of(1) }
  const directory = temporaryDirectory(t)
  const keep = { bytes: ALL, ms: ALL }
  const before = await open(t, directory, { keep })
  await before.take(0, 2)
  await before.store.snapshots.begin(signed)
  await before.store.snapshots.append(Buffer.from(content).fill(1))
  t.equal(await before.store.snapshots.finish(), false, 'altered bytes are refused')
  t.equal(await before.store.snapshots.begin(signed), 0)
  await before.store.snapshots.append(content.subarray(0, 1000))

  const { store, take } = await open(t, directory, { keep })
  t.equal(await store.snapshots.begin(signed), 1000)
  await store.snapshots.append(content.subarray(1000))
  t.ok(await store.snapshots.finish())
  await store.install(header)
  t.same(store.applied(), voter.store.applied())
  t.equal(store.batches.oldest(), null)
  const kept = await store.snapshots.open()
  t.ok(content.equals((await kept?.read(0)) ?? Buffer.of()))
  kept?.close()
  await take(20, 22)
  t.equal((await open(t, directory)).store.position.index, 22, 'the next start has both')
})

t.test('an edge that cannot take an entry keeps its data', async t => {
  let why: string | null = null
  const failedEntry = { index: 9, problem: 'out of cheese' }
  const { store, take } = await open(t, temporaryDirectory(t), {
    whyNoRoom: () => why,
    failedEntry,
  })
  await take(0, 2)
  why = 'the disk is nearly full'
  await t.rejects(take(2, 4), /nearly full/)
  why = null
  const unknown = entriesOf(batchOf(2, 3).bytes).map(entry => ({ ...entry, payload: Buffer.of(9) }))
  await t.rejects(store.apply(unknown, batchOf(2, 3)), /envelope/)
  await take(2, 4)
  await t.rejects(
    take(4, 10),
    /log entry 9 cannot be applied, because it stopped the agent on the last attempt: out of cheese/,
  )
  t.equal(store.applied().index, 4)
})
