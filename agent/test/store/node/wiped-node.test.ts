import t from 'tap'
import { WipedFile } from '../../../src/cluster/repair/repair-files.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { WipedNodeGuard } from '../../../src/store/node/wiped-node.ts'
import { follower, type Start } from '../../raft/harness.ts'

const logger = { debug() {}, info() {}, warn() {}, error() {} }
const identity = { clusterId: 'test', nodeId: asNodeId('a'), incarnation: 'i-new' }

function started(directory: string, start: Start) {
  const { state } = follower(start).raft
  const events: string[] = []
  const guard = new WipedNodeGuard(
    { identity, logger, wipedMark: new WipedFile(directory) },
    { state: () => state, post: ({ kind }) => events.push(kind), fail: () => events.push('fails') },
    { isReplica: peer => peer === 'replica' },
  )
  guard.start()
  return { guard, events }
}

const REFUSALS = [
  ['a voter marks an empty node', 'b', {}, ['wiped']],
  ['uncommitted entries make no difference', 'b', { log: [1] }, ['wiped']],
  ['a replica is not believed', 'replica', {}, []],
  ['a node with committed entries is not marked', 'b', { log: [1], commit: 1 }, []],
] as const
for (const [name, peer, start, expected] of REFUSALS) {
  t.test(name, async t => {
    const directory = t.testdir()
    const { guard, events } = started(directory, start)
    guard.onRefused(asNodeId(peer))
    guard.onRefused(asNodeId(peer))
    t.strictSame(events, expected)
    t.strictSame(started(directory, start).events, expected, 'after a restart')
  })
}

t.test('a node that cannot store the mark stops', async t => {
  const { guard, events } = started(`${t.testdir()}/missing`, {})
  guard.onRefused(asNodeId('b'))
  t.strictSame(events, ['fails'])
})
