import t from 'tap'
import { viewOf } from '../../src/machines/agent/view.ts'

t.test("a state machine's response shows no older index than a read of keys", async t => {
  for (const [ofStatus, ofKeys, shown] of [
    [7, 7, 7],
    [7, 9, 9],
    [7, 0, 7],
  ]) {
    const status = { appliedIndex: ofStatus, members: [] }
    const agent = { node: { status: () => status }, changes: { appliedIndex: ofKeys } }
    t.equal(viewOf(null, agent, {}, null).node.appliedIndex, shown)
  }
})
