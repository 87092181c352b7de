import { setImmediate as turn } from 'node:timers/promises'
import t from 'tap'
import { startHandovers } from '../../../src/server/site-manager/watch.ts'
import { ManualClock } from '../../store/node/manual-clock.ts'

t.test('a leader takes writes for 30 s after a handover that has failed', async t => {
  const clock = new ManualClock()
  const triedAt = []
  const node = {
    status: () => ({ id: 'self', role: 'leader', members: [{ id: 'other', role: 'voter' }] }),
    async transferLeadership() {
      triedAt.push(clock.now())
      return { kind: 'timeout' }
    },
  }
  const peers = { send: async () => ({ status: 200, headers: {} }) }
  t.teardown(startHandovers({ node, peers, clock }, { isHopeless: true }))
  for (let second = 0; second < 70; second++) {
    await clock.advance(1_000)
    await turn()
  }
  t.strictSame(
    triedAt.map(at => at - triedAt[0]),
    [0, 30_000, 60_000],
  )
})
