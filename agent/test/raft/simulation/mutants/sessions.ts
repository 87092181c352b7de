import type { Mutant } from './mutant.ts'

/** Mutants of the memory of answered requests. */
export const SESSION_MUTANTS: readonly Mutant[] = [
  {
    id: 'M40',
    change: 'the simulated state machine forgets answered requests',
    file: 'test/raft/simulation/state-machine.ts',
    find: 'if (request !== null && this.#answers.has(request)) return false',
    replace: '',
    scenario: null,
    seeds: 50,
  },
  {
    id: 'M41',
    change: 'the key-value state machine forgets answered requests',
    file: 'src/store/engines/sqlite/idempotency-store.ts',
    find: '    if (stored !== undefined && stored.timeMs > expiredUpToMs) {',
    replace: '    if (stored !== undefined && stored.timeMs > nowMs) {',
    scenario: 'store/engines/sqlite/idempotency.test.ts',
    seeds: 0,
  },
]
