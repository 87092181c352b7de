import t from 'tap'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import type { Input } from '../../../src/raft/inputs-and-effects.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { LeadershipTransfers } from '../../../src/store/node/leadership-transfer.ts'
import { leader } from '../../raft/harness.ts'

const a = asNodeId('a')
const b = asNodeId('b')
const c = asNodeId('c')

t.test('a stopping leader does not choose a quarantined successor', async t => {
  const { raft } = leader()
  const asked: Input[] = []
  const identity = { clusterId: 'test', nodeId: a, incarnation: 'a-1' }
  const options = { identity, clock: new SystemClock(), electionTimeoutMs: 1 }
  const transfers = new LeadershipTransfers(options, input => asked.push(input))
  for (const distrusted of [[], [b], [c], [b, c]]) {
    const handed = transfers.resign(raft.state, 60_000, distrusted)
    transfers.abandon()
    await handed
  }
  t.strictSame(
    asked,
    [null, c, b, null].map(to => ({ kind: 'transfer', to })),
  )
})
