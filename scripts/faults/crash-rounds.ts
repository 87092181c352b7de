/**
 * Chooses how agents of the counter run crash. A run consists of rounds; the seed decides the kind
 * of each.
 */

import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../agent/src/lib/pure/prng.ts'
import {
  FAULT_POINTS,
  type FaultPoint,
  type PlannedCrash,
} from '../../agent/src/store/node/fault-points.ts'
import { agentPid, agentStatus } from '../lib/agent-server.ts'
import { agentUrl, type NodePlace } from '../lib/layout.ts'
import { wipe } from '../lib/operations.ts'
import { probe } from '../lib/probe.ts'
import type { Fleet } from './fleet.ts'
import type { Subject } from './subjects.ts'
import type { Tally } from './tally.ts'

const POLL_MS = 20
/** If no client gets a response for this time although all agents run, the run fails. */
const STUCK_MS = 60_000
const PLANTED_STUCK_MS = 20_000
/** Number of increments after which a stopped node needs a snapshot: more than the logs keep. */
const LAG = 40
const LAG_MS = 6_000
/** Time limit for a node to catch up or to crash on the way, ms. */
const LEVEL_MS = 8_000
/** Time limit for an agent to reach its planned fault point, ms. */
const FAULT_POINT_MS = 4_000

/**
 * How a node reaches a fault point: by its normal work, by receiving a snapshot, or by sending one.
 */
type Place = 'anywhere' | 'receiver' | 'sender'

/** Weight of each kind of round. The report lists the rounds under these names. */
const KILLS = {
  /** kills one or two agents at a random time */
  strike: 40,
  /** some agents crash between two steps of their work */
  ambush: 24,
  /** a node crashes while it receives a snapshot */
  laggard: 14,
  /** the leader crashes while it sends a snapshot */
  courier: 8,
  /** kills all agents at once */
  all: 6,
  /** a node loses the files of its state machine */
  'lost machine': 4,
  /** SIGTERM instead of SIGKILL */
  stop: 3,
  /** a node loses its disk, is removed, and is added as a new node */
  replace: 1,
}

export type RoundKind = keyof typeof KILLS
export type Weights = Readonly<Record<RoundKind, number>>

/**
 * Weights for power cuts. What one disk loses, the others still have, so most rounds cut the power
 * of all nodes at once. Simulated disks cannot be replaced.
 */
const POWER_CUTS: Weights = { ...KILLS, strike: 24, all: 40, stop: 1, replace: 0 }

/** A single node cannot receive anything from others. */
const ALONE: Partial<Weights> = { laggard: 0, courier: 0, 'lost machine': 0, replace: 0 }

export function weightsOf(cluster: { readonly nodes: number; readonly power: boolean }): Weights {
  const weights = cluster.power ? POWER_CUTS : KILLS
  return cluster.nodes === 1 ? { ...weights, ...ALONE } : weights
}

/**
 * The kind of round that reaches a fault point soonest. A node without the files of its state
 * machine needs a snapshot at once.
 */
const ROUND_TO: Readonly<Record<Place, RoundKind>> = {
  anywhere: 'ambush',
  receiver: 'lost machine',
  sender: 'courier',
}

export interface CrashRoundsOptions {
  readonly fleet: Fleet
  readonly subject: Subject
  readonly tally: Tally
  readonly prng: Prng
  /** settings of nodes that are added */
  readonly settings: Readonly<Record<string, unknown>>
  readonly weights: Weights
  /**
   * the agents have a deliberate bug that may prevent all of them from starting; so the run gives
   * up sooner
   */
  readonly planted: boolean
}

export class CrashRounds {
  readonly #options: CrashRoundsOptions
  /** how often each kind of round was played */
  readonly rounds = new Map<RoundKind, number>()
  /** the round must reach a certain fault point and leaves little to chance */
  #aims = false
  /** node that lost the files of its state machine and has not replaced them yet */
  #refilling: NodePlace | null = null

  constructor(options: CrashRoundsOptions) {
    this.#options = options
  }

  draw(): RoundKind {
    const rounds = Object.entries(this.#options.weights) as [RoundKind, number][]
    let left = this.#between(
      0,
      rounds.reduce((sum, [, weight]) => sum + weight, 0),
    )
    for (const [kind, weight] of rounds) {
      left -= weight
      if (left < 0) return kind
    }
    return 'strike'
  }

  /** Plays the round that is most likely to reach the fault point. */
  async reachFaultPoint(point: FaultPoint): Promise<void> {
    this.#aims = true
    await this.playRound(ROUND_TO[placeOf(point)])
    this.#aims = false
  }

  /**
   * Plays a round, then starts all agents and waits until clients get answers.
   * @throws Error if they get none
   */
  async playRound(kind: RoundKind): Promise<void> {
    this.rounds.set(kind, (this.rounds.get(kind) ?? 0) + 1)
    await this.#rest(400)
    await this.#plays[kind]()
    await this.awaitIncrements(this.#between(2, 12))
  }

  /** Starts stopped agents until this many more increments were acknowledged. */
  async awaitIncrements(by: number): Promise<void> {
    const { fleet, tally, planted } = this.#options
    const goal = tally.acknowledged + by
    const patience = planted ? PLANTED_STUCK_MS : STUCK_MS
    const stuck = performance.now() + patience
    do {
      for (const node of await fleet.down()) await fleet.start(node)
      if (performance.now() > stuck)
        throw new Error(`no increment was acknowledged within ${patience} ms`)
      await sleep(POLL_MS)
    } while (tally.acknowledged < goal)
  }

  /** Cancels all planned crashes, and waits until all agents run. */
  async cancelPlannedCrashes(): Promise<void> {
    const { fleet } = this.#options
    await fleet.kill(fleet.armed)
    await this.awaitIncrements(1)
  }

  readonly #plays: Readonly<Record<RoundKind, () => Promise<void>>> = {
    strike: () => this.#strike(),
    ambush: () => this.#ambush(),
    laggard: () => this.#laggard(),
    courier: () => this.#courier(),
    all: () => this.#all(),
    'lost machine': () => this.#loseMachine(),
    stop: () => this.#stop(),
    replace: () => this.#replace(),
  }

  /**
   * Kills one or two agents at a random time, often the leader. They restart immediately, soon, or
   * after the logs were compacted.
   */
  async #strike(): Promise<void> {
    const { fleet } = this.#options
    const first = await this.#victim()
    const both =
      this.#chance(12) && fleet.cluster.nodes.length > 1 ? [first, this.#other(first)] : [first]
    await fleet.kill(both, this.#chance(30) ? this.#between(0, 400) : 0)
    if (this.#chance(15) && fleet.running.length > 0) await this.#lag()
    else await this.#rest(this.#chance(50) ? 50 : 900)
    for (const node of both) await this.#restart(node, this.#chance(25) ? 'anywhere' : null)
  }

  /** Restarts some agents, each with a planned crash between two steps of its work. */
  async #ambush(): Promise<void> {
    const { fleet } = this.#options
    const first = await this.#victim()
    const others = fleet.cluster.nodes.filter(() => this.#aims || this.#chance(40))
    const nodes = [...new Set([first, ...others])]
    await fleet.kill(nodes)
    for (const node of nodes) await this.#restart(node, 'anywhere')
    await this.#until(() => nodes.every(node => agentPid(node) === null), FAULT_POINT_MS)
  }

  /**
   * Stops a node until it needs a snapshot. It crashes while it receives the snapshot, or all
   * agents are killed then.
   */
  async #laggard(): Promise<void> {
    const node = this.#other(await this.#victim())
    await this.#options.fleet.kill([node])
    await this.#lag()
    await this.#bringBack(node)
  }

  /**
   * Makes a node the leader and another one need a snapshot. The leader crashes while it sends the
   * snapshot.
   */
  async #courier(): Promise<void> {
    const { fleet } = this.#options
    const courier = this.#any()
    await fleet.kill([courier])
    await this.#restart(courier, 'sender')
    await this.#until(async () => (await agentStatus(courier))?.ready === true, FAULT_POINT_MS)
    const body = JSON.stringify({ id: courier.id })
    await probe(`${agentUrl(courier)}/v1/cluster/leader`, { method: 'POST', body })
    const laggard = this.#other(courier)
    if (this.#aims || this.#chance(30)) await this.#killMachine(laggard)
    else {
      await fleet.kill([laggard])
      await this.#lag()
    }
    await this.#restart(laggard, null)
    await this.#until(
      async () => agentPid(courier) === null || (await this.#isLevel(laggard)),
      LEVEL_MS,
    )
  }

  async #all(): Promise<void> {
    const { fleet } = this.#options
    await fleet.kill(fleet.running, this.#chance(30) ? this.#between(0, 400) : 0)
    await this.#rest(100)
    for (const node of fleet.cluster.nodes) {
      await this.#restart(node, this.#chance(20) ? 'anywhere' : null)
    }
  }

  /** Deletes the files of a node's state machine. Its log remains. */
  async #loseMachine(): Promise<void> {
    const node = await this.#victim()
    await this.#killMachine(node)
    if (!this.#aims && this.#chance(50)) await this.#lag()
    await this.#bringBack(node)
  }

  /**
   * Kills a node and deletes the files of its state machine, unless the node is installing a
   * snapshot: then these files are the only copy of it here. Only one node at a time may lose them:
   * if a majority had no state machine, perhaps no node would have both a log and a state machine,
   * and none could lead.
   */
  async #killMachine(node: NodePlace): Promise<void> {
    const whole = await this.#until(
      async () => (await this.#isRefilled()) && (await this.#isLevel(node)),
      LEVEL_MS,
    )
    await this.#options.fleet.kill([node])
    if (!whole) return
    this.#refilling = node
    const { dataDirectory } = node
    for (const name of readdirSync(dataDirectory)) {
      if (this.#options.subject.files.test(name)) rmSync(join(dataDirectory, name))
    }
  }

  async #stop(): Promise<void> {
    const { fleet } = this.#options
    const node = await this.#victim()
    await fleet.stop(node)
    await this.#restart(node, null)
  }

  /** Deletes a node's disk and adds it as a new node. */
  async #replace(): Promise<void> {
    const { fleet, settings } = this.#options
    // No agent may crash while two of three must agree.
    await this.cancelPlannedCrashes()
    if (!(await this.#until(() => this.#isRefilled(), LEVEL_MS))) return
    const node = this.#any()
    await fleet.cluster.remove(node)
    await wipe(node)
    await fleet.cluster.add(node.id, { settings })
    fleet.forget(node)
  }

  /**
   * Starts a node that needs a snapshot. It may crash while it receives it, or all agents are
   * killed in the meantime.
   */
  async #bringBack(node: NodePlace): Promise<void> {
    const { fleet } = this.#options
    const killsAll = !this.#aims && this.#chance(25)
    const armed = this.#aims || (!killsAll && this.#chance(80))
    await this.#restart(node, armed ? 'receiver' : null)
    if (killsAll) {
      await this.#rest(900)
      await fleet.kill(fleet.running)
      return
    }
    await this.#until(async () => agentPid(node) === null || (await this.#isLevel(node)), LEVEL_MS)
  }

  /**
   * Starts the agent unless it runs.
   * @param place fault point at which it crashes; null: it does not crash
   */
  async #restart(node: NodePlace, place: Place | null): Promise<void> {
    const { fleet } = this.#options
    // Counts the agents that have crashed in the meantime.
    const down = await fleet.down()
    if (down.includes(node)) await fleet.start(node, place === null ? null : this.#crash(place))
  }

  /** Chooses one of the fault points with the fewest crashes, including planned ones. */
  #crash(place: Place): PlannedCrash {
    const { reached, planned } = this.#options.fleet
    const times = (point: FaultPoint) =>
      (reached.get(point) ?? 0) + planned.filter(each => each === point).length
    const points = FAULT_POINTS.filter(point => placeOf(point) === place)
    const least = Math.min(...points.map(times))
    const rare = points.filter(point => times(point) === least)
    const point = rare[this.#between(0, rare.length)] ?? 'persist:after'
    const most = this.#aims ? 1 : timesMax(point)
    return { point, at: this.#between(1, most + 1) }
  }

  /** Waits until a stopped node has missed more entries than the logs keep. */
  async #lag(): Promise<void> {
    const { tally } = this.#options
    const goal = tally.acknowledged + LAG
    await this.#until(() => tally.acknowledged >= goal, LAG_MS)
  }

  /** Whether the last node that lost its state machine has one again. */
  async #isRefilled(): Promise<boolean> {
    if (this.#refilling !== null && !(await this.#isLevel(this.#refilling))) return false
    this.#refilling = null
    return true
  }

  async #isLevel(node: NodePlace): Promise<boolean> {
    const { ready, appliedIndex, commitIndex } = (await agentStatus(node)) ?? {}
    return ready === true && appliedIndex === commitIndex
  }

  /** The leader in half of the cases, else a random node. */
  async #victim(): Promise<NodePlace> {
    const leader = this.#chance(50) ? await this.#options.fleet.leader() : null
    return leader ?? this.#any()
  }

  #any(): NodePlace {
    return this.#one(this.#options.fleet.cluster.nodes)
  }

  #other(than: NodePlace): NodePlace {
    return this.#one(this.#options.fleet.cluster.nodes.filter(node => node.id !== than.id))
  }

  #one(nodes: readonly NodePlace[]): NodePlace {
    const node = nodes[this.#between(0, nodes.length)]
    if (node === undefined) throw new Error('the cluster has no nodes')
    return node
  }

  async #until(check: () => Promise<boolean> | boolean, withinMs: number): Promise<boolean> {
    const end = performance.now() + withinMs
    while (performance.now() < end) {
      if (await check()) return true
      await sleep(POLL_MS)
    }
    return false
  }

  async #rest(upToMs: number): Promise<void> {
    await sleep(this.#between(0, upToMs))
  }

  #chance(percent: number): boolean {
    return this.#between(0, 100) < percent
  }

  #between(from: number, to: number): number {
    return this.#options.prng.between(from, to)
  }
}

function placeOf(point: FaultPoint): Place {
  if (/^(snapshot|chunk:sent)/.test(point)) return 'sender'
  return /^(chunk|transfer|install)/.test(point) ? 'receiver' : 'anywhere'
}

/**
 * Upper limit for the random number of times that a fault point is passed before the crash. The
 * first times belong to the restart itself.
 */
function timesMax(point: FaultPoint): number {
  if (placeOf(point) === 'receiver') return 1
  return /^(persist|apply)/.test(point) ? 40 : 2
}
