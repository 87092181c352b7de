import t from 'tap'
import { encodeConfiguration } from '../../src/raft/codec.ts'
import { votersOf } from '../../src/raft/configuration.ts'
import type { LogPosition } from '../../src/raft/types.ts'
import { Cluster } from './cluster.ts'
import { configurationOf, ELECTION_TICKS, follower, type Member } from './harness.ts'
import { heartbeat } from './messages.ts'

function takeOver(node: Member, name: string, after: LogPosition = node.raft.last): void {
  const configuration = encodeConfiguration(configurationOf([name]))
  node.step({ kind: 'take-over', after, configuration })
}

const survivor = () => follower({ log: [1, 1], term: 1, commit: 1 }, {}, ['a', 'b'])

t.test('a crash leaves all of a takeover, or nothing', async t => {
  const a = survivor()
  takeOver(a, 'a')
  a.restart()
  t.match(a.raft.state, { term: 1, commit: 1 })
  t.equal(a.raft.last.index, 2)
  takeOver(a, 'a')
  a.fsync()
  a.restart()
  a.tick(2 * ELECTION_TICKS)
  a.fsync()
  t.equal(a.raft.state.role.kind, 'leader')
  t.strictSame(votersOf(a.raft.state.configuration), ['a'])
})

t.test('a leader or a new entry since the plan stops it', async t => {
  const led = survivor()
  const longer = survivor()
  led.receive(heartbeat({ from: 'b', term: 1, commit: 1 }))
  takeOver(led, 'a')
  takeOver(longer, 'a', longer.raft.base)
  for (const a of [led, longer]) t.strictSame([a.raft.state.term, a.raft.last.index], [1, 2])
})

t.test('two voters that both take over write in different terms', async t => {
  const cluster = new Cluster({ a: {}, b: {} })
  for (const name of ['a', 'b']) takeOver(cluster.node(name), name)
  t.strictSame([cluster.term('a'), cluster.term('b')], [100_000, 200_000])
})
