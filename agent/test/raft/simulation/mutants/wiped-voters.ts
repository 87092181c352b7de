import type { Mutant } from './mutant.ts'

const SCENARIO = 'raft/simulation/wiped-voter.test.ts'

/** Mutants of B17 that let a wiped voter count. */
export const WIPED_VOTER_MUTANTS: readonly Mutant[] = [
  {
    id: 'M110',
    change: 'a wiped voter votes for a candidate that has never met it',
    file: 'src/raft/election.ts',
    find: '  if (mayMeanFormerSelf(core, message)) return\n',
    replace: '',
    scenario: SCENARIO,
    seeds: 0,
  },
  {
    id: 'M111',
    change: 'a wiped voter forgets the refusal at a restart',
    file: 'src/store/node/wiped-node.ts',
    find: '      this.#options.wipedMark?.set()\n',
    replace: '',
    scenario: SCENARIO,
    seeds: 0,
  },
  {
    id: 'M112',
    change: 'a wiped voter follows any leader',
    file: 'src/raft/raft.ts',
    find: 'if (admitIfWiped(core, message)) ',
    replace: '',
    scenario: SCENARIO,
    seeds: 0,
  },
  {
    id: 'M113',
    change: 'a leader counts a wiped voter when it proves its quorum to it',
    file: 'src/raft/reads.ts',
    find: 'roundId === ROUND_WITHOUT_SENDER ? null : from',
    replace: 'from',
    scenario: SCENARIO,
    seeds: 0,
  },
]
