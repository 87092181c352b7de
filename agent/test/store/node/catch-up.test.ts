import t from 'tap'
import { catchUp } from '../../../src/main/running-node.ts'
import { asNodeId } from '../../../src/raft/types.ts'

t.test('a started node leaves its gateway to the relay until it is ready', async t => {
  let checks = 0
  await catchUp(() => ({ leader: asNodeId('a'), ready: ++checks >= 3 }))
  t.equal(checks, 3)
})

t.test('without a leader it serves what it has', async t => {
  await t.resolves(catchUp(() => ({ leader: null, ready: false })))
})
