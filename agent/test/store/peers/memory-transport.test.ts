import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import { addressesOf, heartbeat, membersAt, node0, node1, node2, Recorder } from './harness.ts'
import { MemoryNetwork } from './memory-transport.ts'
import { transportContract } from './transport.contract.ts'

const members = membersAt(new Map([node0, node1, node2].map(id => [id, 1])))

function transportOf(network: MemoryNetwork, id: NodeId) {
  const transport = network.transport({ ...addressesOf(id), incarnation: `${id}-1` })
  transport.setMembership({ members, mayBeStale: false })
  return transport
}

t.test('the memory transport keeps the contract of all transports', async t => {
  transportContract(t, async () => {
    const network = new MemoryNetwork()
    return { transport: id => transportOf(network, id) }
  })
})

t.test('a blocked link drops messages in its direction only, until it is unblocked', async t => {
  const network = new MemoryNetwork()
  const a = new Recorder()
  const b = new Recorder()
  const left = transportOf(network, node0)
  const right = transportOf(network, node1)
  await left.start(a)
  await right.start(b)
  network.block(node0, node1)
  left.send([heartbeat(node0, node1, 1)])
  right.send([heartbeat(node1, node0, 2)])
  await until(
    'one direction delivers, the other does not',
    () => a.messages.length === 1 && a.unreachable.length === 1,
  )
  t.equal(b.messages.length, 0)
  network.heal()
  left.send([heartbeat(node0, node1, 3)])
  await until('delivered after heal()', () => b.messages.length === 1)
  network.isolate(node0)
  left.send([heartbeat(node0, node1, 4)])
  right.send([heartbeat(node1, node0, 5)])
  await until(
    'both directions are blocked',
    () => a.unreachable.length === 2 && b.unreachable.length === 1,
  )
  network.unblock(node0, node1)
  left.send([heartbeat(node0, node1, 6)])
  await until('delivered after unblock()', () => b.messages.length === 2)
  t.same(b.messages[1], heartbeat(node0, node1, 6))
})
