import type { Logger } from '../../lib/pure/logger.ts'
import type { Raft } from '../../raft/raft.ts'
import type { NodeCounters } from './metrics.ts'
import type { Freshness } from './node-status.ts'

/** Notices a new term, role or leader, and tells the parts of the node that depend on it. */
export class RoleWatch {
  readonly #freshness: Freshness
  readonly #counters: NodeCounters
  readonly #logger: Logger
  #last = { term: 0, role: '', leader: '' as string | null }

  constructor(freshness: Freshness, counters: NodeCounters, logger: Logger) {
    this.#freshness = freshness
    this.#counters = counters
    this.#logger = logger
  }

  /** Call it after each step of the core. @returns whether something has changed */
  observe(raft: Raft): boolean {
    const { state } = raft
    const { term, leader } = state
    const role = state.role.kind
    const before = this.#last
    const isNewLeader = term !== before.term || leader !== before.leader
    if (!isNewLeader && role === before.role) return false
    if (isNewLeader) {
      this.#freshness.leaderChanged({ leads: role === 'leader', last: raft.last.index })
    }
    this.#last = { term, role, leader }
    this.#counters.onRoleChange(state.role, leader)
    this.#logger.info({ term, role, leader }, 'role')
    return true
  }
}
