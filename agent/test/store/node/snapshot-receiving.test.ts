import t from 'tap'
import { asNodeId, asTerm, type SnapshotHeader } from '../../../src/raft/types.ts'
import type { Applied } from '../../../src/sdk/engine/state-machine.ts'
import { CHUNK_BYTES_MAX, type SnapshotChunk } from '../../../src/store/peers/transport.ts'
import { contentOf, headerOf } from '../log/snapshot-parts.ts'
import { DIRECTORY, leader, Pair } from './snapshot-pair.ts'

const content = contentOf(7, 1000)
const header = headerOf(7, content)
const whole: SnapshotChunk = { header, offset: 0, bytes: content }
const ask = (of: SnapshotHeader): SnapshotChunk => ({
  header: of,
  offset: 0,
  bytes: new Uint8Array(0),
})

t.test('takes snapshots from the leader only', async t => {
  const pair = await new Pair().open()
  t.match(await pair.receiver.onChunk(asNodeId('other'), whole), {
    kind: 'refused',
    why: /other is not the leader/,
  })
  pair.to.state.leader = null
  t.match(await pair.receiver.onChunk(leader, whole), { kind: 'refused' })
  t.same(await pair.to.disk.list(DIRECTORY), [])
})

t.test('rejects and deletes a file that differs from its header (attack row 34)', async t => {
  const pair = await new Pair().open()
  const right = pair.appliedAt(7)
  const refusals: readonly [() => Promise<Applied>, RegExp][] = [
    [
      async () => pair.appliedAt(8),
      /the file contains entry 8 of term 3, but its header says entry 7 of term 3/,
    ],
    [async () => ({ ...right, term: asTerm(2) }), /contains entry 7 of term 2/],
    [
      async () => ({ ...right, configuration: Buffer.from('others') }),
      /the membership in the file differs/,
    ],
    [() => Promise.reject(new Error('its tables are not those of this program')), /its tables/],
  ]
  for (const [inspect, why] of refusals) {
    pair.inspect = inspect
    t.match(await pair.receiver.onChunk(leader, whole), { kind: 'refused', why })
    t.equal(pair.receiver.receivedFile(header), null)
    t.same(await pair.to.disk.list(DIRECTORY), [])
  }
  const forged = { ...header, sha256: 'a'.repeat(64) }
  t.match(await pair.receiver.onChunk(leader, { ...whole, header: forged }), {
    kind: 'refused',
    why: /SHA-256/,
  })
  t.equal(pair.to.counters.failed, 5)
  t.equal(pair.to.counters.received, 0)
  pair.inspect = async () => right
  t.same(await pair.receiver.onChunk(leader, whole), { kind: 'complete' })
  t.not(pair.receiver.receivedFile(header), null)
})

t.test('reports a full disk, and takes the next snapshot', async t => {
  const pair = await new Pair().open()
  pair.inspect = async () => pair.appliedAt(7)
  const { disk } = pair.to
  for (const kind of ['create', 'write'] as const) {
    disk.plan = operation => (operation.kind === kind ? { code: 'ENOSPC', keep: () => true } : null)
    t.match(await pair.receiver.onChunk(leader, whole), { kind: 'refused', why: /ENOSPC/ })
    t.same(await disk.list(DIRECTORY), [])
  }
  disk.plan = () => null
  pair.to.room = 999
  t.match(await pair.receiver.onChunk(leader, whole), {
    kind: 'refused',
    why: /not enough free disk space/,
  })
  pair.to.room = 1000
  t.same(await pair.receiver.onChunk(leader, whole), { kind: 'complete' })
})

t.test(
  'a repeated chunk during the verification gets its result, and another snapshot is rejected',
  async t => {
    const pair = await new Pair().open()
    let inspected = (_applied: Applied) => {}
    let inspections = 0
    pair.inspect = () => {
      inspections++
      return new Promise(resolve => {
        inspected = resolve
      })
    }
    const first = pair.receiver.onChunk(leader, whole)
    await pair.until(() => inspections === 1, 'the verification has begun')
    const again = pair.receiver.onChunk(leader, ask(header))
    const other = headerOf(9, contentOf(9), 'b')
    t.match(await pair.receiver.onChunk(leader, ask(other)), {
      kind: 'refused',
      why: /another snapshot is being installed/,
    })
    inspected(pair.appliedAt(7))
    t.same(await Promise.all([first, again]), [{ kind: 'complete' }, { kind: 'complete' }])
    t.equal(inspections, 1)
  },
)

t.test('etcd#20657 a snapshot that is being installed is not replaced', async t => {
  const pair = await new Pair().open()
  pair.inspect = async () => pair.appliedAt(7)
  t.same(await pair.receiver.onChunk(leader, whole), { kind: 'complete' })
  pair.to.state.install = { header }
  const newer = headerOf(9, contentOf(9), 'b')
  t.match(await pair.receiver.onChunk(leader, ask(newer)), { kind: 'refused' })
  t.same(await pair.receiver.onChunk(leader, ask(header)), { kind: 'complete' })
  const file = pair.receiver.receivedFile(header)
  t.equal(Buffer.compare(pair.to.disk.bytes(file ?? ''), content), 0)
  pair.to.state.install = null
  await pair.receiver.installed()
  t.same(await pair.receiver.onChunk(leader, ask(newer)), { kind: 'held', bytes: 0 })
})

t.test('a newer snapshot replaces a received one that is not being installed', async t => {
  const pair = await new Pair().open()
  pair.inspect = async () => pair.appliedAt(7)
  await pair.receiver.onChunk(leader, whole)
  const newer = headerOf(9, contentOf(9), 'b')
  t.same(await pair.receiver.onChunk(leader, ask(newer)), { kind: 'held', bytes: 0 })
  t.equal(pair.receiver.receivedFile(header), null, 'its message comes too late')
})

t.test('a stopping node rejects chunks, and waits for no verification', async t => {
  const pair = await new Pair().open()
  const long = contentOf(7, 3 * CHUNK_BYTES_MAX)
  const longHeader = headerOf(7, long)
  pair.inspect = async () => {
    pair.receiver.stop()
    return pair.appliedAt(7)
  }
  t.match(await pair.receiver.onChunk(leader, { header: longHeader, offset: 0, bytes: long }), {
    kind: 'refused',
    why: 'the node is stopping',
  })
  t.equal(pair.receiver.receivedFile(longHeader), null)
  t.match(await pair.receiver.onChunk(leader, whole), {
    kind: 'refused',
    why: 'the node is stopping',
  })
})
