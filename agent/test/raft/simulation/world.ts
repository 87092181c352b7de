import { createHash } from 'node:crypto'
import { messageOf } from '../../../src/lib/pure/error-message.ts'
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  FEATURE_LEVEL,
} from '../../../src/raft/configuration.ts'
import type { Effect, Input } from '../../../src/raft/inputs-and-effects.ts'
import { DEFAULT_LIMITS } from '../../../src/raft/state.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { configurationOf } from '../harness.ts'
import { Chance } from './chance.ts'
import { Clients } from './clients.ts'
import { Coverage } from './coverage.ts'
import { drawFaultMix, ELECTION_TICKS, type FaultMix, HEARTBEAT_TICKS } from './fault-mix.ts'
import { incarnationOf } from './former-disks.ts'
import { Histories } from './history.ts'
import { Invariants } from './invariants.ts'
import { Liveness } from './liveness.ts'
import { Memberships } from './memberships.ts'
import { Nemesis } from './nemesis.ts'
import { type Packet, SimulatedNetwork } from './network.ts'
import { SimulatedNode } from './node.ts'
import type { Observer } from './observer.ts'
import { Operators } from './operators.ts'
import { Scheduler } from './scheduler.ts'
import { SnapshotFiles } from './snapshot-files.ts'
import { Tally } from './tally.ts'
import { nodeText } from './trace-table.ts'
import { must } from './violation.ts'

/** No run needs as many events. If messages multiply, the run ends. */
const EVENTS_MAX = 400_000

export interface Outcome {
  readonly seed: number
  readonly events: number
  /** hash of all events: equal seeds give equal hashes */
  readonly hash: string
  /** null: no invariant was violated */
  readonly violation: string | null
  /** the last state of each node, one line each */
  readonly nodes: readonly string[]
  readonly faults: Tally
  readonly reached: Tally
}

/** One input of one node, with the effects of its core. */
export interface TraceEvent {
  readonly time: number
  readonly node: SimulatedNode
  readonly input: Input
  readonly effects: readonly Effect[]
}

export type Trace = (event: TraceEvent) => void

/** Everything that a run depends on. */
export interface Scenario {
  readonly seed: number
  readonly mix: FaultMix
  /** Takes the place of the random faults. The first voters have not met when it begins. */
  readonly schedule?: (stage: Stage) => void
}

/** What a schedule acts on. */
export interface Stage {
  readonly nodes: readonly SimulatedNode[]
  readonly clients: Clients
  /** Replaces the present partition by one between this node and the others. */
  readonly separate: (node: SimulatedNode, others: readonly SimulatedNode[]) => void
  readonly tick: () => void
}

/** Runs one seed to its end or to the first violation. */
export function simulate(seed: number, nodes: number | null = null): Outcome {
  return play({ seed, mix: drawFaultMix(seed, nodes) })
}

/** @param trace receives every event */
export function play(scenario: Scenario, trace: Trace | null = null): Outcome {
  const { seed } = scenario
  const world = new World(scenario, trace)
  let violation: string | null = null
  try {
    world.run()
  } catch (error) {
    violation = `tick ${world.now}, event ${world.events}: ${messageOf(error)}`
  }
  const { events, faults, reached } = world
  return { seed, events, hash: world.hash(), violation, nodes: world.nodes(), faults, reached }
}

/**
 * Names in the event hash of inputs whose names in the code differ. So hashes of different
 * versions can be compared.
 */
const HASH_NAMES: Readonly<Record<string, string>> = { quarantine: 'stand-aside' }

/** The voters come first, then the nodes that have not joined yet. */
const NAMES = [...'abcdefghij'].map(asNodeId)

/** All parts of one run. */
class World {
  readonly faults = new Tally()
  readonly reached = new Tally()
  events = 0
  readonly #mix: FaultMix
  readonly #schedule: Scenario['schedule']
  readonly #trace: Trace | null
  readonly #scheduler = new Scheduler()
  readonly #nodes: readonly SimulatedNode[]
  readonly #network: SimulatedNetwork
  readonly #invariants: Invariants
  readonly #clients: Clients
  readonly #nemesis: Nemesis
  readonly #operators: Operators
  readonly #coverage: Coverage
  readonly #liveness: Liveness
  readonly #snapshots = new SnapshotFiles()
  /** Requests of the simulation itself have negative ids, those of clients do not. */
  #nextId = -1
  readonly #hash = createHash('sha256')

  constructor({ seed, mix, schedule }: Scenario, trace: Trace | null) {
    this.#trace = trace
    this.#schedule = schedule
    const chance = (concern: string): Chance => new Chance(seed, concern)
    const scheduler = this.#scheduler
    const faults = this.faults
    this.#mix = mix
    this.#coverage = new Coverage(this.reached)
    this.#network = new SimulatedNetwork({
      mix: mix.network,
      chance: chance('network'),
      scheduler,
      faults,
      deliver: packet => this.#node(packet.message.to).receive(packet),
      unreachable: (from, peer) =>
        scheduler.after(0, () => this.#node(from).step({ kind: 'unreachable', peer })),
    })
    const histories = new Histories()
    const voters = NAMES.slice(0, mix.nodes)
    const first = { ...configurationOf(voters), featureLevel: FEATURE_LEVEL }
    this.#nodes = this.#createNodes(seed, first, histories)
    const memberships = new Memberships(this.#nodes, first)
    this.#invariants = new Invariants(this.#nodes, histories, memberships)
    this.#clients = new Clients({
      nodes: this.#nodes,
      chance: chance('clients'),
      mix: mix.clients,
      reached: this.reached,
      commit: () => this.#invariants.commit,
    })
    this.#nemesis = new Nemesis({
      mix,
      chance: chance('nemesis'),
      transfers: chance('transfers'),
      pauses: chance('pauses'),
      damage: chance('nemesis of disks and paths'),
      copying: chance('copying'),
      scheduler,
      network: this.#network,
      nodes: this.#nodes,
      memberships,
      faults,
    })
    this.#operators = new Operators({
      mix: mix.membership,
      chance: chance('operators'),
      nodes: this.#nodes,
      memberships,
      nextId: () => this.#nextId--,
      faults,
    })
    this.#liveness = new Liveness({
      nodes: this.#nodes,
      chance: chance('liveness'),
      network: this.#network,
      clients: this.#clients,
      invariants: this.#invariants,
      memberships,
      identified: mix.membership.identify,
      reached: this.reached,
      check: leader => leader.step({ kind: 'propose-check', id: this.#nextId-- }),
      tick: () => this.#tick(),
    })
  }

  get now(): number {
    return this.#scheduler.now
  }

  hash(): string {
    return this.#hash.copy().digest('hex').slice(0, 16)
  }

  nodes(): string[] {
    return this.#nodes.map(nodeText)
  }

  /** A phase with faults, then one without, in which the cluster has to recover. */
  run(): void {
    const randomTicks = this.#schedule ? 0 : this.#mix.ticks
    for (let tick = 0; tick < randomTicks; tick++) {
      this.#nemesis.tick()
      this.#operators.tick()
      this.#clients.tick()
      this.#tick()
    }
    this.#nemesis.calm()
    for (const node of this.#nodes) node.calm()
    this.#schedule?.(this.#stage())
    this.#liveness.check(nodes => this.#nemesis.restore(nodes))
  }

  #stage(): Stage {
    const network = this.#network
    network.calm()
    const separate: Stage['separate'] = (node, others) => {
      network.heal()
      for (const other of others) {
        network.block(node.id, other.id)
        network.block(other.id, node.id)
      }
    }
    return { nodes: this.#nodes, clients: this.#clients, separate, tick: () => this.#tick() }
  }

  #createNodes(seed: number, first: Configuration, histories: Histories): SimulatedNode[] {
    const mix = this.#mix
    const knownPeers = new Map(first.members.map(({ id }) => [id, incarnationOf(id, 0)]))
    const names = NAMES.slice(0, mix.nodes + mix.membership.spares)
    return names.map(
      (id, at) =>
        new SimulatedNode({
          options: {
            ...DEFAULT_LIMITS,
            ...mix.limits,
            id,
            incarnation: incarnationOf(id, 0),
            isInitialMember: at < mix.nodes,
            seed,
            electionTicks: ELECTION_TICKS,
            heartbeatTicks: HEARTBEAT_TICKS,
          },
          first: at < mix.nodes ? first : EMPTY_CONFIGURATION,
          knownPeers: at < mix.nodes && !this.#schedule ? knownPeers : new Map(),
          meetsOnArrival: this.#schedule !== undefined,
          reaches: peer => this.#network.isOpen(id, peer) && this.#network.isOpen(peer, id),
          refuse: peer => this.#node(peer).wipedMark.refusedBy(id),
          mix,
          chance: new Chance(seed, `node ${id}`),
          clock: new Chance(seed, `clock ${id}`),
          damage: new Chance(seed, `damage ${id}`),
          scheduler: this.#scheduler,
          faults: this.faults,
          reached: this.reached,
          histories,
          snapshots: this.#snapshots,
          observer: this.#observer(),
          send: packet => this.#send(packet),
          incarnationOf: peer => this.#node(peer).incarnation,
          nextId: () => this.#nextId--,
        }),
    )
  }

  /** Two wiped nodes neither campaign nor vote for each other: they could form a new cluster. */
  #send(packet: Packet): void {
    const { from, to } = packet.message
    if (this.#node(from).lost && this.#node(to).lost) return
    this.#network.send(packet)
  }

  #observer(): Observer {
    return {
      stepped: (node, input, effects) => this.#stepped(node, input, effects),
      started: (node, effects) => this.#nemesis.afterIssue(node, effects),
      sends: (node, message) => this.#invariants.sends(node, message),
      applied: (node, entry) => {
        this.#invariants.applied(node, entry)
        this.#clients.applied(entry)
      },
      restored: node => this.#invariants.restored(node),
      accepted: ids => this.reached.add('write accepted', ids.length),
      rejected: ({ ids }) => this.#clients.refused(ids.filter(id => id >= 0)),
      settled: settled => {
        if (settled.isOwn) this.#invariants.answered(settled.entry)
        if (settled.id >= 0) this.#clients.settled(settled)
      },
      readable: readable => this.#clients.readable(readable),
      crashesAt: node => this.#nemesis.crashesAtCompletion(node),
      stopped: node => this.#nemesis.restartLater(node),
    }
  }

  #stepped(node: SimulatedNode, input: Input, effects: readonly Effect[]): void {
    this.events++
    must(this.events < EVENTS_MAX, 'Events: messages do not multiply')
    const { term, commit } = node.raft.state
    const { last } = node.raft
    const event = input.kind === 'receive' ? input.message.kind : input.kind
    this.#hash.update(
      `${this.now} ${node.id}${node.boot} ${HASH_NAMES[event] ?? event} ${term} ${commit} ${last.index}@${last.term} ${effects.length}\n`,
    )
    this.#trace?.({ time: this.now, node, input, effects })
    this.#invariants.stepped(node, input, effects)
    this.#coverage.stepped(node, input, effects)
  }

  #tick(): void {
    for (const node of this.#nodes) {
      // A wiped initial member of a cluster of one would form a new cluster.
      if (!node.lost || this.#mix.nodes > 1) node.tick()
    }
    this.#scheduler.advance()
  }

  #node(id: string): SimulatedNode {
    const node = this.#nodes.find(each => each.id === id)
    must(node !== undefined, `there is a node ${id}`)
    return node
  }
}
