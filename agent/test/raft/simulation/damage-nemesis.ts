import type { Chance } from './chance.ts'
import { ELECTION_TICKS, type FaultMix } from './fault-mix.ts'
import type { Memberships } from './memberships.ts'
import type { SimulatedNetwork } from './network.ts'
import type { SimulatedNode } from './node.ts'
import { DataCopies } from './old-copies.ts'
import type { Tally } from './tally.ts'

interface Parts {
  readonly mix: FaultMix['damage']
  readonly chance: Chance
  /** separate from `chance`, so that old copies do not shift the other faults */
  readonly copying: Chance
  readonly network: SimulatedNetwork
  readonly nodes: readonly SimulatedNode[]
  readonly memberships: Memberships
  readonly faults: Tally
  /** Restarts the node some ticks later. */
  readonly restartLater: (node: SimulatedNode) => void
}

const SLOW_TICKS = 200

/**
 * Faults besides crashes and partitions: slow, damaged and lost disks, old copies of disks, lost and diverged state
 * machines, held-back messages.
 */
export class DamageNemesis {
  readonly #parts: Parts
  readonly #copies: DataCopies

  constructor(parts: Parts) {
    this.#parts = parts
    this.#copies = new DataCopies(parts.copying)
  }

  tick(): void {
    const { mix, chance } = this.#parts
    if (chance.happens(mix.slow)) this.#slowDown()
    if (chance.happens(mix.clog)) this.#clog()
    if (chance.happens(mix.rot)) this.#rot()
    if (chance.happens(mix.wipe)) this.#wipe()
    if (chance.happens(mix.machine)) this.#loseMachine()
    if (chance.happens(mix.diverge)) this.#diverge()
    if (chance.happens(mix.repair)) this.#replaceMachine()
    if (this.#parts.copying.happens(mix.oldCopy)) this.#copyOrPutBack()
  }

  /** A copy that was found is restarted instead. */
  #copyOrPutBack(): void {
    const { copying, nodes, faults, restartLater } = this.#parts
    const node = copying.oneOf(nodes)
    if (node.up && node.raft.state.isOldCopy) {
      node.crash()
      restartLater(node)
    }
    if (!this.#mayLose(node) || node.hasLostMachine) return
    const copy = this.#copies.takeOrMake(node)
    if (copy === null) return
    faults.add('old copy put back')
    if (node.up) node.crash()
    node.putBack(copy)
    restartLater(node)
  }

  #diverge(): void {
    const { chance, nodes, memberships, faults } = this.#parts
    const node = chance.oneOf(nodes)
    if (!node.up || !this.#mayLose(node)) return
    // A node that joins later could complete half of the voters with wrong data.
    if (!memberships.latest.members.some(({ id }) => id === node.id)) return
    faults.add('machine diverged')
    node.machine.diverge()
  }

  /** Replaces the state machine of a quarantined node. */
  #replaceMachine(): void {
    const { chance, nodes, faults, restartLater } = this.#parts
    const found = nodes.filter(({ quarantined }) => quarantined)
    if (found.length === 0) return
    faults.add('wrong machine replaced')
    const node = chance.oneOf(found)
    node.replaceMachine()
    restartLater(node)
  }

  /** If its log is complete the entries are replayed; otherwise the node needs a snapshot. */
  #loseMachine(): void {
    const { chance, nodes, faults, restartLater } = this.#parts
    const compacted = nodes.filter(({ disk }) => disk.image.base.index > 0)
    const node = chance.oneOf(compacted.length > 0 ? compacted : nodes)
    if (!this.#mayLose(node)) return
    faults.add(node.disk.image.base.index > 0 ? 'machine lost' : 'machine lost, log whole')
    node.loseMachine()
    restartLater(node)
  }

  #slowDown(): void {
    const { chance, nodes, faults } = this.#parts
    faults.add('slow disk')
    chance.oneOf(nodes).disk.slowDown(SLOW_TICKS)
  }

  #clog(): void {
    const { chance, nodes, network, faults } = this.#parts
    const from = chance.oneOf(nodes)
    const to = chance.oneOf(nodes)
    const ticks = chance.within(1, 5 * ELECTION_TICKS)
    if (from === to) return
    faults.add('clog')
    network.clog(from.id, to.id, ticks)
  }

  #rot(): void {
    const { chance, nodes, faults } = this.#parts
    const node = chance.oneOf(nodes)
    if (this.#mayLose(node) && node.disk.rot()) faults.add('bit rot')
  }

  #wipe(): void {
    const { chance, nodes, faults, restartLater } = this.#parts
    const node = chance.oneOf(nodes)
    if (!this.#mayLose(node)) return
    faults.add('disk wiped')
    if (node.up) node.crash()
    node.wipe()
    restartLater(node)
  }

  /** Only a minority may be lost: nothing is promised beyond. */
  #mayLose(node: SimulatedNode): boolean {
    if (node.lost || node.isWaitingToJoin || node.disk.rotten) return false
    if (node.needsSnapshot || node.quarantined || node.machine.hasDiverged) return false
    return this.#parts.memberships.mayLose(node)
  }
}
