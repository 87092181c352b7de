import t from 'tap'
import { Invariants } from './invariants.ts'

/** The leader `a` of term 1 sends TimeoutNow to `b`, which has acknowledged its last entry, and no longer has it. */
function handOver(termOfTarget) {
  const diskIn = term => ({ image: { hardState: { term } } })
  const a = { id: 'a', disk: diskIn(1), raft: { state: { term: 1 }, last: { index: 5, term: 1 } } }
  const b = { id: 'b', disk: diskIn(termOfTarget), everHeld: () => false }
  const invariants = new Invariants([a, b])
  invariants.sends(b, { kind: 'append-entries-reply', to: 'a', term: 1, match: 5 })
  invariants.sends(a, { kind: 'timeout-now', to: 'b', term: 1 })
}

t.test('only a deposed leader may hand over to a node whose entries were replaced', async t => {
  t.doesNotThrow(() => handOver(2))
  t.throws(() => handOver(1), /the target has every entry/)
})
