import t from 'tap'
import { Staleness } from '../../../src/server/edges/feed/staleness.ts'

/** The voter's clock is 5,000 ahead of the edge's. */
const voterAt = (ms: number, run = 1) => ({ voter: 'gw1', run, ms: ms + 5_000 })

t.test('a slow response to a nonce does not make the data seem older', async t => {
  const staleness = new Staleness()
  staleness.onClock(voterAt(50), 0, 100)
  staleness.onAsked(60_000)
  staleness.onClock(voterAt(64_000), 60_000, 65_000)
  staleness.onCurrent(voterAt(70_000), 70_100)
  t.equal(staleness.ms(70_100), 220, '100 on the way, 50 for the first nonce, 70 for drift')
  t.equal(staleness.isProbeDue(70_100), false)
})

t.test('a slow response counts if the voter has restarted', async t => {
  const staleness = new Staleness()
  staleness.onClock(voterAt(50), 0, 100)
  staleness.onClock(voterAt(64_000, 2), 60_000, 65_000)
  staleness.onCurrent(voterAt(70_000, 2), 70_100)
  t.equal(staleness.ms(70_100), 4_106)
})
