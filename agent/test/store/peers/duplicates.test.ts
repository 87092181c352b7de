import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { Duplicates } from '../../../src/store/peers/duplicates.ts'
import { greetingFrame } from '../../../src/store/peers/handshake.ts'
import { freePort, node0, node1 } from './harness.ts'
import { freePorts, identity, raw, started } from './tcp-harness.ts'

t.test('only repeated and recent signs about members are reported', async t => {
  let now = 0
  const members = new Set([node1])
  const duplicates = new Duplicates(
    () => now,
    id => members.has(id),
  )
  const displace = (times: number, everyMs: number) => {
    for (let left = times; left > 0; left--) {
      now += everyMs
      duplicates.note('clone', node1, ['::ffff:10.0.0.2:4000', '10.0.0.9:4001'])
    }
  }
  displace(20, 5_000)
  duplicates.note('other-data', asNodeId('invented'), ['10.0.0.7:1'])
  t.strictSame(duplicates.current(), [], 'a network that fails again and again')
  displace(5, 1_000)
  t.strictSame(duplicates.current(), [
    { kind: 'clone', id: node1, hosts: ['10.0.0.2', '10.0.0.9'] },
  ])
  now += 15_000
  t.strictSame(duplicates.current(), [], 'the copy was stopped')
  duplicates.note('other-data', node1, ['10.0.0.2:1'])
  t.equal(duplicates.current().length, 1)
  duplicates.onAccepted(node1)
  t.strictSame(duplicates.current(), [], 'this node had missed that the member was replaced')
  duplicates.note('other-data', node1, ['10.0.0.2:1'])
  members.clear()
  duplicates.recheckMembership()
  t.strictSame(duplicates.current(), [], 'the member was removed')
})

t.test('a clone is reported; once it withdraws, the original keeps its connection', async t => {
  const ports = await freePorts()
  const a = await started(t, node0, ports)
  const original = await started(t, node1, ports)
  const clone = await started(t, node1, new Map(ports).set(node1, await freePort()))
  await until('reported', () => a.transport.duplicates().length > 0)
  t.strictSame(a.transport.duplicates(), [{ kind: 'clone', id: node1, hosts: ['127.0.0.1'] }])

  clone.transport.withdraw('it is a copy')
  await until('connected', () => original.connected(node0) && a.connected(node1))
  t.strictSame(clone.transport.links(), [])
  original.transport.withdraw('it is a copy too')
  await until('the peer is told why', () => a.error(node1) === 'refused: it is a copy too')
})

t.test('agents with the name of a member, but other data, are reported', async t => {
  const ports = await freePorts()
  const a = await started(t, node0, ports)
  const b = await started(t, node1, ports)
  await until('connected', () => a.connected(node1) && b.connected(node0))
  for (const id of [node1, node0]) {
    const hello = greetingFrame('hello', identity(id, { incarnation: 'other' }), node0)
    await until('refused', (await raw(t, ports.get(node0) ?? 0, hello)).closed)
  }
  t.strictSame(
    a.transport.duplicates().map(({ kind, id }) => `${kind} ${id}`),
    ['other-data node1', 'same-id node0'],
  )
})
