import t from 'tap'
import { asNodeId } from '../../../src/raft/types.ts'
import { loadOrCreateIdentity } from '../../../src/store/log/identity-file.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { SimulatedDisk } from './simulated-disk.ts'

const NAME = { clusterId: 'c', nodeId: asNodeId('node0') }

t.test('a new directory gets an identity once, and later starts read it', async t => {
  const disk = new SimulatedDisk()
  let drawn = 0
  const draw = () => `incarnation-${++drawn}`
  const first = await loadOrCreateIdentity('/var/data', NAME, draw, { disk })
  t.strictSame(first, { ...NAME, incarnation: 'incarnation-1' })
  const restarted = disk.restarted('power lost')
  t.strictSame(await loadOrCreateIdentity('/var/data', NAME, draw, { disk: restarted }), first)
  t.equal(drawn, 1)
})

t.test('after a power loss at any step of its creation a directory can be used', async t => {
  const create = (disk: SimulatedDisk, incarnation: string) =>
    loadOrCreateIdentity('/data', NAME, () => incarnation, { disk })
  const whole = new SimulatedDisk()
  await create(whole, 'x')
  for (let at = 1; at <= whole.operations; at++) {
    for (const cause of ['process died', 'power lost', 'power lost, names kept'] as const) {
      const disk = new SimulatedDisk()
      disk.plan = ({ number }) =>
        number === at ? { code: 'CRASH', keep: offset => offset < 20 } : null
      await t.rejects(create(disk, 'lost'), /CRASH/)
      const next = disk.restarted(cause)
      const { incarnation } = await create(next, 'new')
      t.equal((await create(next.restarted('power lost'), 'other')).incarnation, incarnation)
    }
  }
})

t.test('files without an identity are refused', async t => {
  for (const file of ['log', 'machine.sqlite', 'anything']) {
    const disk = new SimulatedDisk()
    disk.replace('/data', new Uint8Array(0))
    disk.lose('/data')
    await disk.makeDirectory('/data')
    disk.replace(`/data/${file}`, new Uint8Array(1))
    await t.rejects(
      loadOrCreateIdentity('/data', NAME, () => 'x', { disk }),
      { reason: 'lost', message: new RegExp(`identity.json is missing, but ${file} is there`) },
    )
  }
})

t.test('a new volume with lost+found is accepted', async t => {
  const disk = new SimulatedDisk()
  await disk.makeDirectory('/data')
  await disk.makeDirectory('/data/lost+found')
  t.hasStrict(await loadOrCreateIdentity('/data', NAME, () => 'x', { disk }), { incarnation: 'x' })
})

t.test('the configuration file may be in the directory', async t => {
  const disk = new SimulatedDisk()
  await disk.makeDirectory('/data')
  disk.replace('/data/config.json', new Uint8Array(1))
  const allowedNames = ['config.json']
  const load = () => loadOrCreateIdentity('/data', NAME, () => 'x', { disk, allowedNames })
  t.hasStrict(await load(), { incarnation: 'x' })
  disk.replace('/data/log', new Uint8Array(1))
  disk.lose('/data/identity.json')
  await t.rejects(load(), { message: /identity.json is missing, but log is there/ })
})

t.test('C9 the identity of another cluster or node, or an invalid one, is refused', async t => {
  const disk = new SimulatedDisk()
  await loadOrCreateIdentity('/data', NAME, () => 'x', { disk })
  const load = (name: typeof NAME) => loadOrCreateIdentity('/data', name, () => 'y', { disk })
  const message = /belongs to node node0 of cluster c, but the configuration says /
  await t.rejects(load({ ...NAME, clusterId: 'd' }), { reason: 'identity', message })
  await t.rejects(load({ ...NAME, nodeId: asNodeId('node1') }), { reason: 'identity', message })
  for (const text of ['', '{', 'null', '{}', '{"clusterId":"c","nodeId":"node0"}']) {
    disk.replace('/data/identity.json', Buffer.from(text))
    await t.rejects(load(NAME), { reason: 'identity', message: /not a valid identity file/ })
  }
})

t.test('a missing log is refused if the node has been in a cluster before', async t => {
  const disk = new SimulatedDisk()
  const identity = { ...NAME, incarnation: 'first' }
  const log = { directory: '/var/data/log', disk }
  const lost = new SegmentLogStore({ ...log, mustExist: true })
  await t.rejects(lost.open(identity), { reason: 'lost', message: /holds no log/ })
  const created = new SegmentLogStore(log)
  await created.open(identity)
  await created.close()
  const found = new SegmentLogStore({ ...log, mustExist: true })
  await found.open(identity)
  await found.close()
})
