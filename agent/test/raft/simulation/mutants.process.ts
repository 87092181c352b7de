// tier: long

/** Breaks one rule of the Raft core at a time, and checks that a scenario or the simulator notices. */

import t from 'tap'
import { RAFT } from './mutants.ts'
import { killMutants } from './mutation.ts'

t.setTimeout(1_200_000)

t.test('every mutant of the core is noticed', async t => {
  const unnoticed = await killMutants(RAFT, null, line =>
    t.match(line, /^(M\d+ killed|\d+ mutants)/, line),
  )
  t.equal(unnoticed, 0)
})
