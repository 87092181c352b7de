/** The order of timers whose attempt was interrupted, as by a failover or a deployment. */
import t from 'tap'
import { opened } from './opened.ts'

/** The timers a, b and c are due in this order, but were not scheduled in it. */
function scheduled() {
  const { machine, command } = opened([])
  command((_, { after }) => [
    after(3, 'write', 'c'),
    after(1, 'write', 'a'),
    after(2, 'write', 'b'),
  ])
  const claim = (nowMs: number) => machine.timers.claim([], nowMs)
  return { timers: machine.timers, claim }
}

const namesOf = timers => timers.map(({ args }) => JSON.parse(args)).join('')

t.test('interrupted timers stay ahead of later ones', async t => {
  const { claim } = scheduled()
  t.equal(namesOf(claim(2)), 'ab')
  t.equal(namesOf(claim(3)), 'abc')
})

t.test('one that has failed steps aside until its next attempt', async t => {
  const { timers, claim } = scheduled()
  const [first] = claim(1)
  timers.fail(first, 1)
  t.equal(namesOf(claim(1_000)), 'bc')
  t.hasStrict(claim(1_001).at(-1), { id: first.id, lane: 'command-retry', attempts: 2 })
})

t.test('after two interruptions they are tried one by one, since one may be the cause', async t => {
  const { claim } = scheduled()
  claim(3)
  claim(3)
  t.equal(claim(2_002).length, 0)
  t.equal(claim(2_003).length, 1)
})
