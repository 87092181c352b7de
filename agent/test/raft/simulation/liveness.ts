import { memberOf } from '../../../src/raft/configuration.ts'
import type { NodeId } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import type { Clients } from './clients.ts'
import { ELECTION_TICKS, HEARTBEAT_TICKS } from './fault-mix.ts'
import type { Invariants } from './invariants.ts'
import type { Memberships } from './memberships.ts'
import type { SimulatedNetwork } from './network.ts'
import type { SimulatedNode } from './node.ts'
import { hasMajority } from './quorums.ts'
import { SlowDisks } from './slow-disks.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

interface Parts {
  readonly nodes: readonly SimulatedNode[]
  readonly chance: Chance
  readonly network: SimulatedNetwork
  readonly clients: Clients
  readonly invariants: Invariants
  readonly memberships: Memberships
  /** the leader records incarnations, and so promotes learners */
  readonly identified: boolean
  readonly reached: Tally
  /** Makes this leader append a check entry. */
  readonly check: (leader: SimulatedNode) => void
  /** Runs one tick of the simulation. */
  readonly tick: () => void
}

/**
 * A real cluster has a leader within 10 E, since E is much longer than a round trip. Here E is ten ticks,
 * of which a pre-vote and a vote take four, so elections disturb each other more often.
 */
const LEADER_WITHIN = 20 * ELECTION_TICKS
/** round trip including the writes, at its slowest */
const ROUND_TRIP_TICKS = 24
/** share of the runs that end with slow disks */
const SLOW_DISKS_SHARE = 0.3

/**
 * After the faults have ended, the cluster must recover and stay stable, whatever has happened
 * before.
 */
export class Liveness {
  readonly #parts: Parts

  constructor(parts: Parts) {
    this.#parts = parts
  }

  /** @param restore starts nodes and ends their faults */
  check(restore: (nodes: readonly SimulatedNode[]) => void): void {
    const { nodes, network, clients } = this.#parts
    network.calm()
    clients.calm()
    const core = this.#drawMajority()
    this.#cutOff(core)
    restore(core)
    this.#checkRecovery(core)
    network.heal()
    restore(nodes)
    this.#checkRecovery(nodes)
    this.#checkDivergenceFound(restore)
    this.#checkClientsServed('Live: every client has its answer')
    this.#checkStableLeader()
    this.#checkTransfer()
    this.#checkPausedLeader()
    this.#checkIsolatedLeader()
    if (this.#parts.chance.happens(SLOW_DISKS_SHARE)) this.#checkSlowDisks()
    clients.check(this.#membersAmong(nodes))
  }

  /**
   * A random minimal set of healthy nodes that can decide. The others stay disconnected for now.
   */
  #drawMajority(): readonly SimulatedNode[] {
    const { nodes, chance, memberships, reached } = this.#parts
    const sound = nodes.filter(
      ({ lost, isWaitingToJoin, disk, needsSnapshot, quarantined, machine }) =>
        !(
          lost ||
          isWaitingToJoin ||
          disk.rotten ||
          needsSnapshot ||
          quarantined ||
          machine.hasDiverged
        ),
    )
    // A learner may be promoted before its absence is noticed, so learners are always included.
    const learns = ({ id }: SimulatedNode): boolean =>
      memberships.possible().some(each => memberOf(each, id)?.role === 'learner')
    const core = sound.filter(learns)
    const left = sound.filter(node => !core.includes(node))
    const enough = (): boolean =>
      [...memberships.possible(), ...core.map(({ configuration }) => configuration)].every(each =>
        hasMajority(each, voter => core.some(({ id }) => id === voter)),
      )
    while (left.length > 0 && !enough()) {
      core.push(...left.splice(chance.within(0, left.length - 1), 1))
    }
    if (left.length > 0) reached.add('only a majority healed')
    return core
  }

  #cutOff(core: readonly SimulatedNode[]): void {
    const { nodes, network } = this.#parts
    for (const inside of core) {
      for (const outside of nodes) {
        if (core.includes(outside)) continue
        network.block(inside.id, outside.id)
        network.block(outside.id, inside.id)
      }
    }
  }

  /** The nodes elect a leader in time, answer a write and get equal logs. */
  #checkRecovery(nodes: readonly SimulatedNode[]): void {
    const { clients } = this.#parts
    const elected = this.#tickUntil(() => this.#leader() !== null, LEADER_WITHIN)
    must(elected || !this.#isMajority(nodes), 'Live: a leader within 20 E')
    const answered = (): boolean => {
      const leader = this.#leader()
      if (leader === null) return false
      const id = clients.propose(leader, 1)
      this.#tickUntil(() => !clients.isOpen(id), 2 * ELECTION_TICKS)
      return clients.isAnswered(id)
    }
    // With a window of one message, each missing entry costs a round trip.
    const within = 15 * ELECTION_TICKS + this.#missingEntries(nodes) * ROUND_TRIP_TICKS
    const wrote = this.#tickUntil(answered, within)
    must(wrote || !this.#isMajority(nodes), 'Live: a write is answered within 15 E')
    if (this.#isMajority(nodes)) this.#checkConvergence(nodes, 'Live: all logs equal and applied')
  }

  /** False if a change that was requested before has made these nodes a minority. */
  #isMajority(nodes: readonly SimulatedNode[]): boolean {
    const { latest } = this.#parts.memberships
    return hasMajority(latest, voter => nodes.some(({ id }) => id === voter))
  }

  /** A check finds diverged state machines, and their nodes go into quarantine. */
  #checkDivergenceFound(restore: (nodes: readonly SimulatedNode[]) => void): void {
    const { nodes, check } = this.#parts
    // A snapshot may have replaced a diverged state machine. Its node stays in quarantine until it is repaired.
    const wrong = this.#membersAmong(nodes).filter(
      ({ machine, quarantined }) => machine.hasDiverged || quarantined,
    )
    if (wrong.length === 0) return
    const found = (): boolean => {
      const leader = this.#leader()
      if (leader !== null) check(leader)
      this.#tickUntil(() => wrong.every(({ quarantined }) => quarantined), 2 * ELECTION_TICKS)
      return wrong.every(({ quarantined }) => quarantined)
    }
    must(this.#tickUntil(found, 10 * ELECTION_TICKS), 'Live: a diverged state machine is found')
    restore(nodes)
    const elected = this.#tickUntil(() => this.#leader() !== null, LEADER_WITHIN)
    must(elected, 'Live: a new leader replaces a quarantined one')
    this.#checkConvergence(nodes, 'Live: all logs equal and applied by new machines')
  }

  /** Number of entries that the slowest node lacks. */
  #missingEntries(nodes: readonly SimulatedNode[]): number {
    const last = this.#leader()?.raft.last.index ?? 0
    return Math.max(0, ...nodes.map(({ raft }) => last - raft.last.index))
  }

  /**
   * A node that comes back after an absence does not disturb a stable leader, even if that leader
   * wanted to hand over to it meanwhile.
   */
  #checkStableLeader(): void {
    const leader = this.#leader()
    must(leader !== null, 'Live: the leader stays')
    const { term } = leader.raft.state
    const away = this.#membersAmong(this.#parts.nodes).find(node => node !== leader)
    this.#isolate(away)
    if (away !== undefined && this.#canSpare(away)) leader.step({ kind: 'transfer', to: away.id })
    this.#runWithClients(6 * ELECTION_TICKS)
    this.#parts.network.heal()
    this.#runWithClients(6 * ELECTION_TICKS)
    this.#returnWithEqualLog(away)
    const stayed = this.#leader() === leader && leader.raft.state.term === term
    must(stayed, 'Terms: a node that comes back does not raise the term')
    this.#checkClientsServed('Live: every client has its answer from a stable cluster')
    this.#checkConvergence(this.#parts.nodes, 'Live: all logs equal again')
  }

  /**
   * Without writes meanwhile, the returning node has a complete log. Voters refuse it only because
   * they hear the leader.
   */
  #returnWithEqualLog(away: SimulatedNode | undefined): void {
    const { clients, network } = this.#parts
    this.#tickUntil(() => clients.finish(), 20 * ELECTION_TICKS)
    this.#isolate(away)
    this.#tickUntil(() => false, 3 * ELECTION_TICKS)
    network.heal()
    this.#tickUntil(() => false, 3 * ELECTION_TICKS)
  }

  /** A leader hands over to a healthy voter faster than an election would replace it. */
  #checkTransfer(): void {
    const { nodes, memberships } = this.#parts
    const leader = this.#leader()
    const successor = this.#membersAmong(nodes).find(
      node => node !== leader && memberOf(memberships.latest, node.id)?.role === 'voter',
    )
    if (leader === null || successor === undefined) return
    leader.step({ kind: 'transfer', to: successor.id })
    const done = this.#tickUntil(() => this.#leader() === successor, ELECTION_TICKS)
    must(done, 'Live: a healthy voter takes over the leadership within E')
    this.#checkConvergence(nodes, 'Live: all logs equal after a transfer')
  }

  /**
   * A leader that was paused reads a client's request from after a write of its successor, then answers to
   * heartbeats from before the pause. If there are enough voters, one of them has not heard of the
   * successor either, and answers new heartbeats.
   */
  #checkPausedLeader(): void {
    const { nodes, network, clients } = this.#parts
    const old = this.#leader()
    if (old === null || !this.#canSpare(old)) return
    const peer = this.#membersAmong(nodes).find(node => node !== old && this.#canSpare(old, node))
    if (peer !== undefined) this.#cutOff(nodes.filter(node => node !== old && node !== peer))
    clients.readAt(old)
    old.pause()
    const successor = (): SimulatedNode | null => (this.#leader() === old ? null : this.#leader())
    must(
      this.#tickUntil(() => successor() !== null, LEADER_WITHIN),
      'Live: another leader within 20 E',
    )
    const leader = successor()
    const write = leader === null ? null : clients.propose(leader, 1)
    this.#tickUntil(() => write === null || clients.isAnswered(write), 2 * ELECTION_TICKS)
    clients.readAt(old)
    old.resume(true)
    this.#tickUntil(() => false, HEARTBEAT_TICKS)
    network.heal()
    this.#checkConvergence(nodes, 'Live: all logs equal after a pause of the leader')
  }

  /** A leader that is cut off steps down, and the others elect a new one (thesis §6.2). */
  #checkIsolatedLeader(): void {
    const leader = this.#leader()
    if (leader === null || !this.#canSpare(leader)) return
    this.#isolate(leader)
    this.#runWithClients(2 * ELECTION_TICKS)
    must(leader.raft.state.role.kind !== 'leader', 'Live: a leader that is cut off steps down')
    const replaced = this.#tickUntil(() => this.#leader() !== null, LEADER_WITHIN)
    must(replaced, 'Live: another leader within 20 E')
    this.#runWithClients(2 * ELECTION_TICKS)
    this.#parts.network.heal()
    this.#checkClientsServed('Live: every client has its answer after a change of leader')
    this.#checkConvergence(this.#parts.nodes, 'Live: all logs equal after a change of leader')
  }

  /** The cluster works on slow disks. Once they have recovered, it is as quick as before. */
  #checkSlowDisks(): void {
    const { nodes, chance, clients, reached } = this.#parts
    new SlowDisks({
      members: this.#membersAmong(nodes),
      chance,
      clients,
      reached,
      leader: () => this.#leader(),
      canSpare: node => this.#canSpare(node),
      tickUntil: (done, ticks) => this.#tickUntil(done, ticks),
    }).check()
    this.#checkConvergence(nodes, 'Live: all logs equal after slow disks')
    this.#checkTransfer()
    this.#checkIsolatedLeader()
  }

  #checkClientsServed(promise: string): void {
    must(
      this.#tickUntil(() => this.#parts.clients.finish(), this.#patience()),
      promise,
    )
  }

  /** The members among `nodes` get equal logs, and no membership change is incomplete. */
  #checkConvergence(nodes: readonly SimulatedNode[], promise: string): void {
    const { invariants } = this.#parts
    const converged = (): boolean =>
      this.#isSettled(nodes) && invariants.converged(this.#membersAmong(nodes))
    must(this.#tickUntil(converged, this.#patience()), promise)
  }

  /** No membership change is incomplete, and the leader has no learner left to promote. */
  #isSettled(nodes: readonly SimulatedNode[]): boolean {
    const { memberships, identified } = this.#parts
    const { outgoing, members } = memberships.latest
    const heard = (id: NodeId): boolean => nodes.some(node => node.id === id && !node.lost)
    const isWaitingToJoin = members.some(({ id, role }) => role === 'learner' && heard(id))
    return outgoing.length === 0 && !(identified && isWaitingToJoin)
  }

  #membersAmong(nodes: readonly SimulatedNode[]): readonly SimulatedNode[] {
    const { members } = this.#parts.memberships.latest
    return nodes.filter(node => !node.lost && members.some(({ id }) => id === node.id))
  }

  /** 30 E, and a round trip for each missing entry: the window may hold only one message. */
  #patience(): number {
    const members = this.#membersAmong(this.#parts.nodes)
    const lengths = members.flatMap(({ log, machine }) => [log.length, machine.length])
    return 30 * ELECTION_TICKS + 6 * (Math.max(...lengths) - Math.min(...lengths))
  }

  /** Runs for some ticks with active clients. */
  #runWithClients(ticks: number): void {
    for (let tick = 0; tick < ticks; tick++) {
      this.#parts.clients.tick()
      this.#parts.tick()
    }
  }

  #tickUntil(done: () => boolean, ticks: number): boolean {
    for (let tick = 0; tick < ticks; tick++) {
      if (done()) return true
      this.#parts.tick()
    }
    return done()
  }

  /** Cuts a node off, unless the cluster needs it for a majority. */
  #isolate(node: SimulatedNode | undefined): void {
    const { nodes, network } = this.#parts
    if (node === undefined || !this.#canSpare(node)) return
    for (const other of nodes) {
      network.block(node.id, other.id)
      network.block(other.id, node.id)
    }
  }

  #canSpare(...spared: readonly SimulatedNode[]): boolean {
    const { memberships, nodes } = this.#parts
    const left = this.#membersAmong(nodes).filter(each => !spared.includes(each))
    return hasMajority(memberships.latest, voter => left.some(({ id }) => id === voter))
  }

  /** The leader that a majority follows in its term. */
  #leader(): SimulatedNode | null {
    const { nodes } = this.#parts
    const leads = (node: SimulatedNode): boolean => {
      const { role, term } = node.raft.state
      if (!node.up || role.kind !== 'leader') return false
      const follow = nodes.filter(({ up, lost, raft }) => up && !lost && raft.state.term === term)
      return hasMajority(node.configuration, voter => follow.some(({ id }) => id === voter))
    }
    return nodes.find(leads) ?? null
  }
}
