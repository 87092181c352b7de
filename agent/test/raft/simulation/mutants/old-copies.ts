import type { Mutant } from './mutant.ts'

const SCENARIO = 'raft/old-copy.test.ts'

/** Mutants of B18: some miss an old copy or let it take part, others accuse a healthy node. */
export const OLD_COPY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M90',
    change: 'a log that ends before the acknowledged entries is not noticed',
    file: 'src/raft/old-copy.ts',
    find: '  if (commit > log.last.index) return true\n',
    replace: '',
    scenario: SCENARIO,
    seeds: 300,
  },
  {
    id: 'M91',
    change: 'a restarted node is taken for an old copy',
    file: 'src/raft/old-copy.ts',
    find: 'state.term > state.termAtStart && commit',
    replace: 'commit',
    scenario: SCENARIO,
    seeds: 100,
  },
  {
    id: 'M92',
    change: 'a late AppendEntries makes a node forget what it has acknowledged',
    file: 'src/raft/follower.ts',
    find: 'if (match > state.acceptedUpTo) state.acceptedUpTo = match',
    replace: 'state.acceptedUpTo = match',
    scenario: SCENARIO,
    seeds: 100,
  },
  {
    id: 'M93',
    change: 'an old copy commits entries that its leader has replaced',
    file: 'src/raft/follower.ts',
    find: 'if (isKnownToMatch(core, message)) advanceCommit',
    replace: 'advanceCommit',
    scenario: SCENARIO,
    seeds: 0,
  },
  {
    id: 'M94',
    change: 'an old copy answers messages',
    file: 'src/raft/raft.ts',
    find: '    if (state.isOldCopy) return\n',
    replace: '',
    scenario: SCENARIO,
    seeds: 100,
  },
  {
    id: 'M95',
    change: 'an old copy campaigns',
    file: 'src/raft/election.ts',
    find: ' || state.isOldCopy',
    replace: '',
    scenario: SCENARIO,
    seeds: 100,
  },
  {
    id: 'M96',
    change: 'an old copy takes part again after a restart',
    file: 'src/raft/state.ts',
    find: 'recovered.isOldCopy ?? false',
    replace: 'false',
    scenario: SCENARIO,
    seeds: 300,
  },
]
