import type { NodeId } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import { ELECTION_TICKS, type FaultMix } from './fault-mix.ts'
import type { NodeMessage } from './node-messages.ts'
import type { Scheduler } from './scheduler.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

/** A message with the incarnations of both ends: a name alone does not identify a disk (B17). */
export interface Packet {
  readonly message: NodeMessage
  readonly fromIncarnation: string
  readonly toIncarnation: string
}

interface Parts {
  readonly mix: FaultMix['network']
  readonly chance: Chance
  readonly scheduler: Scheduler
  readonly faults: Tally
  readonly deliver: (packet: Packet) => void
  /** Reports to the sender that messages were lost. */
  readonly unreachable: (from: NodeId, peer: NodeId) => void
}

/** More messages than ever needed: if messages multiply, the run ends. */
const IN_FLIGHT_MAX = 100_000

/** Loses, duplicates, delays and reorders messages. A block affects one direction of a link. */
export class SimulatedNetwork {
  readonly #parts: Parts
  #blocked = new Set<string>()
  /** held-back messages by path */
  readonly #clogged = new Map<string, Packet[]>()
  #inFlight = 0
  #calm = false

  constructor(parts: Parts) {
    this.#parts = parts
  }

  send(packet: Packet): void {
    const { mix, chance, faults, unreachable } = this.#parts
    const { from, to } = packet.message
    if (this.#isBlocked(packet)) {
      faults.add('message lost to a partition')
      if (chance.happens(0.1)) unreachable(from, to)
      return
    }
    if (!this.#calm && chance.happens(mix.loss)) {
      faults.add('message lost')
      return
    }
    this.#schedule(packet, 1)
    if (this.#calm || !chance.happens(mix.duplication)) return
    faults.add('message doubled')
    this.#schedule(packet, 4)
  }

  block(from: NodeId, to: NodeId): void {
    this.#blocked.add(pathOf(from, to))
  }

  isOpen(from: NodeId, to: NodeId): boolean {
    return !this.#blocked.has(pathOf(from, to))
  }

  heal(): void {
    this.#blocked = new Set()
  }

  /** Holds back all messages on one path for some ticks, then delivers them at once. */
  clog(from: NodeId, to: NodeId, ticks: number): void {
    const path = pathOf(from, to)
    if (this.#clogged.has(path)) return
    this.#clogged.set(path, [])
    this.#parts.scheduler.after(ticks, () => this.#release(path))
  }

  /** From now on every message arrives in the next tick. */
  calm(): void {
    this.heal()
    this.#calm = true
    for (const path of [...this.#clogged.keys()]) this.#release(path)
  }

  #schedule(packet: Packet, factor: number): void {
    this.#inFlight++
    must(this.#inFlight <= IN_FLIGHT_MAX, 'Network: messages do not multiply')
    const sentInCalm = this.#calm
    this.#parts.scheduler.after(this.#delay() * factor, () => {
      this.#inFlight--
      // Messages from before `calm` are dropped: a late TimeoutNow could still depose the stable
      // leader.
      if (sentInCalm === this.#calm) this.#arrive(packet)
    })
  }

  #arrive(packet: Packet): void {
    const { deliver, faults } = this.#parts
    const held = this.#heldWith(packet)
    if (held !== undefined) held.push(packet)
    else if (this.#isBlocked(packet)) faults.add('message lost to a partition')
    else deliver(packet)
  }

  #heldWith({ message: { from, to } }: Packet): Packet[] | undefined {
    return this.#clogged.size === 0 ? undefined : this.#clogged.get(pathOf(from, to))
  }

  #release(path: string): void {
    const held = this.#clogged.get(path) ?? []
    this.#clogged.delete(path)
    for (const packet of held) {
      this.#parts.faults.add('message held by a clog')
      this.#arrive(packet)
    }
  }

  #delay(): number {
    const { mix, chance, faults } = this.#parts
    if (this.#calm) return 1
    if (!chance.happens(mix.late)) return chance.within(1, mix.delayMax)
    faults.add('message late')
    return chance.within(ELECTION_TICKS, 20 * ELECTION_TICKS)
  }

  #isBlocked({ message: { from, to } }: Packet): boolean {
    return this.#blocked.size > 0 && this.#blocked.has(pathOf(from, to))
  }
}

function pathOf(from: NodeId, to: NodeId): string {
  return `${from}→${to}`
}
