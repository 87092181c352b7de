import type { Mutant } from '../../../store/simulation/mutants/mutant.ts'

/** Without a `scenario`, the simulation has to notice it. */
export type Change = Omit<Mutant, 'scenario' | 'seeds'> & Partial<Pick<Mutant, 'scenario'>>
