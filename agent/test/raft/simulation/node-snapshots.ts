import type { Effect } from '../../../src/raft/inputs-and-effects.ts'
import type { LogIndex, NodeId, SnapshotHeader } from '../../../src/raft/types.ts'
import type { Chance } from './chance.ts'
import type { FaultMix } from './fault-mix.ts'
import type { SimulatedNode } from './node.ts'
import type { NodeMessage, SnapshotMessage } from './node-messages.ts'
import type { SnapshotFiles } from './snapshot-files.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import { SnapshotSender } from './snapshot-sender.ts'
import type { Tally } from './tally.ts'

type Install = Extract<Effect, { kind: 'install-snapshot' }>

interface Parts {
  readonly node: SimulatedNode
  readonly mix: FaultMix
  readonly snapshots: SnapshotFiles
  readonly chance: Chance
  readonly damage: Chance
  readonly faults: Tally
  readonly reached: Tally
  readonly send: (sent: NodeMessage) => void
  /** Runs the callback after so many ticks, unless the node crashes meanwhile. */
  readonly after: (ticks: number, happen: () => void) => void
  /** The state machine was replaced by a snapshot. */
  readonly restored: () => void
}

/** Compacts the log of a node, and sends, receives and installs snapshots. */
export class NodeSnapshots {
  readonly #parts: Parts
  readonly #sender: SnapshotSender
  readonly #receiver: SnapshotReceiver
  /** the snapshot that is being installed */
  #installing: SnapshotHeader | null = null

  constructor(parts: Parts) {
    this.#parts = parts
    this.#sender = new SnapshotSender(parts)
    this.#receiver = new SnapshotReceiver(parts)
  }

  /** E5: only entries that are durable in the state machine are compacted. */
  compact(): void {
    const { node, mix, reached } = this.#parts
    const { every, trailing } = mix.snapshots
    const { machine, disk, boot } = node
    if (every === 0 || machine.length - disk.image.base.index < every + trailing) return
    machine.checkpoint()
    const entry = machine.entries[machine.length - trailing - 1]
    if (entry === undefined) return
    reached.add('log compacted')
    const base = { index: entry.index, term: entry.term }
    node.step({ kind: 'compacted', base })
    if (boot !== node.boot) return
    disk.compact(base)
    node.before = machine.entries.slice(0, base.index)
  }

  send(to: NodeId, atLeast: LogIndex): void {
    this.#sender.begin(to, atLeast)
  }

  receive(piece: SnapshotMessage): void {
    if (piece.kind === 'chunk-answer') this.#sender.answered(piece)
    else this.#parts.send(this.#receiver.take(piece))
  }

  isReady(header: SnapshotHeader): boolean {
    return this.#receiver.isReady(header)
  }

  /** The waiting messages are sent only after state machine and log were replaced. */
  install({ header, whenInstalled }: Install): void {
    const { node, damage, after, send } = this.#parts
    this.#installing = header
    after(damage.within(0, damage.oneOf([2, 40])), () => {
      this.#finish(header)
      for (const message of whenInstalled) send(message)
      const { position } = header
      const configuration = node.machineConfiguration
      node.step({ kind: 'snapshot-installed', position, configuration })
    })
  }

  crash(): void {
    this.#sender.crash()
    this.#interrupt()
    this.#receiver.drop()
    this.#loseSome()
  }

  /** The disk was replaced. */
  forget(): void {
    this.#sender.forget()
  }

  /**
   * After the install marker is durable, the next start completes the install. Before that, a
   * crash undoes it.
   */
  #interrupt(): void {
    const { faults, damage } = this.#parts
    const header = this.#installing
    if (header === null) return
    this.#installing = null
    faults.add('install interrupted')
    if (damage.happens(0.5)) this.#finish(header)
  }

  /**
   * State machines are not synced with every entry: a power loss sets them back, and the log is
   * replayed.
   */
  #loseSome(): void {
    const { node, chance, faults } = this.#parts
    const { durable, length } = node.machine
    if (length === durable || !chance.happens(0.3)) return
    node.machine.setBack(chance.within(durable, length - 1))
    faults.add('crash set the machine back')
  }

  #finish(header: SnapshotHeader): void {
    const { node, reached, snapshots, restored } = this.#parts
    const { image } = node.disk
    const { position } = header
    this.#installing = null
    this.#receiver.drop()
    reached.add('snapshot installed')
    if (image.last.index >= position.index) {
      reached.add(
        image.holds(position)
          ? 'lost state machine restored by a snapshot'
          : 'snapshot over a conflicting log',
      )
    }
    node.machine.restore(snapshots.file(header))
    node.disk.reset(header)
    node.before = [...node.machine.entries]
    node.hasLostMachine = false
    restored()
  }
}
