import type { Simulator } from '../../raft/simulation/mutants/mutant.ts'
import { FAULT_MUTANTS } from './mutants/faults.ts'
import { LATE_MUTANTS } from './mutants/late-commands.ts'
import { QUERY_MUTANTS } from './mutants/queries.ts'
import { RETRY_MUTANTS } from './mutants/retries.ts'
import { VERDICT_MUTANTS } from './mutants/verdicts.ts'

/** The seeds that CI runs. Each mutant must fail one of them. */
export const FIXED_SEEDS = 3_000

export const REQUESTS: Simulator = {
  folder: 'test/machines/simulation',
  mutants: [
    ...FAULT_MUTANTS,
    ...VERDICT_MUTANTS,
    ...QUERY_MUTANTS,
    ...RETRY_MUTANTS,
    ...LATE_MUTANTS,
  ].map(change => ({ scenario: null, seeds: FIXED_SEEDS, ...change })),
}
