import type { Mutant } from '../../../store/simulation/mutants/mutant.ts'

/** The simulation itself has to notice each of these. */
export type Change = Omit<Mutant, 'scenario' | 'seeds'>
