import t from 'tap'
import { asNodeId, asTerm, type NodeId } from '../../../src/raft/types.ts'
import { Succession } from '../../../src/store/node/succession.ts'
import { leader } from '../../raft/harness.ts'

/** Voters a, b and c, of which a leads. */
const { state } = leader().raft
const VACANT = { term: state.term, leader: null as NodeId | null }

/** The ticks after the death of a at which this node campaigns. */
function turnsOf(id: string, atThirdTick = VACANT): number[] {
  const succession = new Succession(asNodeId(id))
  succession.begin(state)
  const ticks = Array.from({ length: 100 }, (_, at) => at + 1)
  return ticks.filter(tick => succession.tick(tick === 3 ? atThirdTick : VACANT))
}

t.test('the remaining voters campaign in turn, three times each', async t => {
  t.strictSame(turnsOf('b'), [2, 8, 14])
  t.strictSame(turnsOf('c'), [5, 11, 17])
  t.strictSame(turnsOf('learner'), [])
})

t.test('a leader or a new term ends the turns', async t => {
  t.strictSame(turnsOf('b', state), [2])
  t.strictSame(turnsOf('c', { ...VACANT, term: asTerm(state.term + 1) }), [])
})
