// tier: long

/** Breaks one rule of a state machine's request at a time, and checks that the seeds of CI notice. */

import t from 'tap'
import { killMutants } from '../../raft/simulation/mutation.ts'
import { REQUESTS } from './mutants.ts'

t.setTimeout(1_200_000)

t.test('every mutant of a request is noticed', async t => {
  const unnoticed = await killMutants(REQUESTS, null, line =>
    t.match(line, /^(R\d+ killed|\d+ mutants)/, line),
  )
  t.equal(unnoticed, 0)
})
