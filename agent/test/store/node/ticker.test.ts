import t from 'tap'
import { Ticker } from '../../../src/store/node/ticker.ts'
import { follower, leader } from '../../raft/harness.ts'
import { appendEntries } from '../../raft/messages.ts'
import { ManualClock } from './manual-clock.ts'

const LOG = { log: [1], term: 1, commit: 1 }

function tickerOf(role: 'leader' | 'follower') {
  const member = role === 'leader' ? leader(LOG) : follower(LOG)
  if (role === 'follower') member.receive(appendEntries({ from: 'b', term: 2, prev: [1, 1] }))
  const state = { ...member.raft.state }
  const clock = new ManualClock()
  const counts = { wakes: 0, ticks: 0 }
  const wake = (isTick: boolean, hasWork = false): void => {
    const ticks = ticker.isResting ? ticker.takeOwed(state) : Number(isTick)
    counts.wakes += Number(isTick)
    counts.ticks += ticks
    state.electionElapsed += ticks
    ticker.adjust(state, hasWork, isTick)
  }
  const times = { tickMs: 20, heartbeatIntervalMs: 100, electionTimeoutMs: 500 }
  const ticker: Ticker = new Ticker({ ...times, clock, onTimer: () => wake(true) })
  ticker.start()
  const hearLeader = (heartbeats: number): void => {
    for (let left = heartbeats; left > 0; left--) {
      clock.advance(100)
      wake(false)
      state.electionElapsed = 0
    }
  }
  hearLeader(10)
  Object.assign(counts, { wakes: 0, ticks: 0 })
  return { clock, ticker, state, counts, wake, hearLeader }
}

t.test('an idle node wakes seldom, and its core gets every tick', async t => {
  for (const [role, wakes] of [
    ['leader', 100],
    ['follower', 40],
  ] as const) {
    const { counts, hearLeader } = tickerOf(role)
    hearLeader(100)
    t.strictSame(counts, { wakes, ticks: 500 }, role)
  }
})

t.test(
  'a follower that has lost its leader counts each tick before its timeout can end',
  async t => {
    for (const heartbeats of [0, 1, 2, 3, 4]) {
      const { clock, ticker, state, hearLeader } = tickerOf('follower')
      hearLeader(heartbeats)
      clock.advance(499)
      t.strictSame([ticker.isResting, state.electionElapsed], [false, 24])
    }
  },
)

t.test('work ends the rest', async t => {
  const { clock, counts, wake } = tickerOf('follower')
  wake(false, true)
  clock.advance(100)
  t.equal(counts.wakes, 5)
})
