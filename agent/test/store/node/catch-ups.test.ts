import t from 'tap'
import type { State } from '../../../src/raft/state.ts'
import { asLogIndex, type NodeId } from '../../../src/raft/types.ts'
import { CatchUps } from '../../../src/store/node/snapshot-sender.ts'

const MINUTE = 60_000

/** A snapshot at entry 1,000 has arrived at minute 10, after a transfer of 10 minutes. */
function afterLongTransfer(reachable = true) {
  const catchUps = new CatchUps()
  catchUps.begin('n2' as NodeId, asLogIndex(1_000), { ms: 10 * MINUTE, now: 10 * MINUTE })
  return (minute: number, match: number, commit: number, kind = 'leader') => {
    const state = { commit, role: { kind, progress: new Map([['n2', { match, reachable }]]) } }
    return catchUps
      .current(state as unknown as State, minute * MINUTE)
      .map(({ position }) => position)
  }
}

t.test('the log is kept while the follower installs the snapshot and gains ground', async t => {
  const keptAt = afterLongTransfer()
  t.strictSame(keptAt(20, 0, 900_000), [1_000])
  t.strictSame(keptAt(21, 1_000, 950_000), [1_000])
  t.strictSame(keptAt(40, 1_500_000, 2_000_000), [1_500_000])
  t.strictSame(keptAt(60, 2_999_990, 3_000_000), [], 'it has caught up')
  t.strictSame(keptAt(61, 2_999_990, 4_000_000), [], 'and is a follower like others')
})

t.test('a follower that is silent or too slow does not fill the disk', async t => {
  t.strictSame(afterLongTransfer()(21, 0, 900_000), [])
  const disconnectedAt = afterLongTransfer(false)
  t.strictSame(disconnectedAt(12, 0, 900_000), [1_000], 'it may only be reconnecting')
  t.strictSame(disconnectedAt(13, 0, 900_000), [], 'disconnected for a minute')
  const keptAt = afterLongTransfer()
  t.strictSame(keptAt(11, 2_000, 500_000), [2_000])
  t.strictSame(keptAt(21, 3_000, 900_000), [3_000])
  t.strictSame(keptAt(22, 4_000, 950_000), [])
})

t.test('a former leader keeps nothing', async t => {
  t.strictSame(afterLongTransfer()(11, 0, 900_000, 'follower'), [])
})
