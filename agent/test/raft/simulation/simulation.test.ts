import t from 'tap'
import { simulate } from './world.ts'

// seeds.process.ts runs many more seeds, and checks which states they reach.
const SEEDS = 100

t.test('the first seeds keep all invariants', async t => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const { violation } = simulate(seed)
    t.equal(violation, null, `npm run simulate -- --seeds 1 --seed ${seed}`)
  }
})

t.test('a quarantined node that installs a snapshot is repaired before it has to lead', async t => {
  t.equal(simulate(169474702).violation, null)
})

t.test('a replaced disk counts as lost until the voters know of its removal', async t => {
  t.equal(simulate(208999033).violation, null)
})

t.test('a lagging node follows a member that it last saw join again as a learner', async t => {
  t.equal(simulate(162105011).violation, null)
})

t.test('no disk is damaged that a change in the queue of a paused leader needs', async t => {
  t.equal(simulate(12194160).violation, null)
})

t.test('a wiped voter does not vote for a member that has joined since', async t => {
  t.equal(simulate(153681620).violation, null)
})

t.test('the same seed gives the same run', async t => {
  for (let seed = 0; seed < 20; seed++) t.equal(simulate(seed).hash, simulate(seed).hash)
  t.not(simulate(0).hash, simulate(1).hash)
})
