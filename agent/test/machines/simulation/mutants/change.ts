import type { Mutant } from '../../../raft/simulation/mutants/mutant.ts'

/** Without a `scenario`, the simulation has to notice it. */
export type Change = Omit<Mutant, 'scenario' | 'seeds'> & Partial<Pick<Mutant, 'scenario'>>
