import { ELECTION_MUTANTS } from './mutants/elections.ts'
import { LOG_MUTANTS } from './mutants/log.ts'
import { MEMBERSHIP_MUTANTS } from './mutants/membership.ts'
import type { Mutant, Simulator } from './mutants/mutant.ts'
import { OLD_COPY_MUTANTS } from './mutants/old-copies.ts'
import { READ_MUTANTS } from './mutants/reads.ts'
import { REPLICATION_MUTANTS } from './mutants/replication.ts'
import { SESSION_MUTANTS } from './mutants/sessions.ts'
import { SNAPSHOT_MUTANTS } from './mutants/snapshots.ts'
import { TRANSFER_MUTANTS } from './mutants/transfer.ts'
import { WIPED_VOTER_MUTANTS } from './mutants/wiped-voters.ts'

const MUTANTS: readonly Mutant[] = [
  ...ELECTION_MUTANTS,
  ...REPLICATION_MUTANTS,
  ...READ_MUTANTS,
  ...TRANSFER_MUTANTS,
  ...SESSION_MUTANTS,
  ...MEMBERSHIP_MUTANTS,
  ...SNAPSHOT_MUTANTS,
  ...LOG_MUTANTS,
  ...OLD_COPY_MUTANTS,
  ...WIPED_VOTER_MUTANTS,
]

export const RAFT: Simulator = { folder: 'test/raft/simulation', mutants: MUTANTS }
