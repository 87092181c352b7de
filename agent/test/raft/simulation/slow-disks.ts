import { isVoter } from '../../../src/raft/configuration.ts'
import type { Chance } from './chance.ts'
import type { Clients } from './clients.ts'
import { ELECTION_TICKS } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

interface Parts {
  /** They run, and have equal logs. */
  readonly members: readonly SimulatedNode[]
  readonly chance: Chance
  readonly clients: Clients
  readonly reached: Tally
  readonly leader: () => SimulatedNode | null
  readonly canSpare: (node: SimulatedNode) => boolean
  readonly tickUntil: (done: () => boolean, ticks: number) => boolean
}

/** The slowest sync: 2 s, where E is the default of 600 ms. */
const SYNC_TICKS = 34
/** A write waits for the running sync, and then for its own. */
const WRITE_WITHIN = 2 * SYNC_TICKS + ELECTION_TICKS
/** A timeout, the candidate's sync, and a voter's or the wait for it. */
const ROUND_TICKS = 2 * ELECTION_TICKS + 2 * SYNC_TICKS
/** An election may fail: see `LEADER_WITHIN` in liveness.ts. */
const ROUNDS_MAX = 10

/** With syncs of several election timeouts on some nodes or all, a leader stays, hands over, and is replaced (B19). */
export class SlowDisks {
  readonly #parts: Parts

  constructor(parts: Parts) {
    this.#parts = parts
  }

  check(): void {
    const { members, chance } = this.#parts
    const drawTicks = chance.oneOf([
      () => SYNC_TICKS,
      () => chance.oneOf([1, SYNC_TICKS]),
      () => chance.within(1, SYNC_TICKS),
    ])
    for (const { disk } of members) disk.calm(drawTicks())
    this.#checkLeaderStays()
    this.#checkTransfer()
    this.#checkFailover()
    this.#checkColdStart()
    for (const { disk } of members) disk.calm()
  }

  #checkLeaderStays(): void {
    const leader = this.#awaitLeader('Slow disks: there is a leader')
    const { term } = leader.raft.state
    this.#write(leader)
    this.#parts.tickUntil(() => false, WRITE_WITHIN)
    const stayed = this.#parts.leader() === leader && leader.raft.state.term === term
    must(stayed, 'Slow disks: the leader keeps its term')
  }

  /** The target has yet to store an entry, and a client writes as soon as the old leader lets it. */
  #checkTransfer(): void {
    const { members, clients, reached, tickUntil } = this.#parts
    const old = this.#awaitLeader('Slow disks: there is a leader')
    const successor = members.find(node => node !== old && isVoter(old.configuration, node.id))
    if (successor === undefined) return
    clients.propose(old, 1)
    old.step({ kind: 'transfer', to: successor.id })
    const hasTakenOver = (): boolean => {
      clients.propose(old, 1)
      return this.#parts.leader() === successor
    }
    must(tickUntil(hasTakenOver, SYNC_TICKS + ROUND_TICKS), 'Slow disks: a voter takes over')
    this.#write(successor)
    reached.add('transfer on slow disks')
  }

  #checkFailover(): void {
    const { canSpare, reached } = this.#parts
    const old = this.#awaitLeader('Slow disks: there is a leader')
    if (!canSpare(old)) return
    old.crash()
    this.#write(this.#awaitLeader('Slow disks: a dead leader is replaced'))
    old.restart()
    reached.add('failover on slow disks')
  }

  #checkColdStart(): void {
    const { members } = this.#parts
    for (const node of members) node.crash()
    for (const node of members) node.restart()
    this.#write(this.#awaitLeader('Slow disks: a leader after a restart of all nodes'))
  }

  /** A leader that has committed an entry of its term. */
  #awaitLeader(promise: string): SimulatedNode {
    const { leader, tickUntil } = this.#parts
    const isReady = (): boolean => leader()?.raft.hasAppliedCurrentTerm === true
    must(tickUntil(isReady, ROUNDS_MAX * ROUND_TICKS), promise)
    return leader() as SimulatedNode
  }

  #write(leader: SimulatedNode): void {
    const { clients, tickUntil } = this.#parts
    const id = clients.propose(leader, 1)
    const isAnswered = tickUntil(() => clients.isAnswered(id), 2 * WRITE_WITHIN)
    must(isAnswered, 'Slow disks: a write is answered')
  }
}
