import { assert } from '../../../src/lib/pure/assert.ts'
import { type Configuration, EMPTY_CONFIGURATION } from '../../../src/raft/configuration.ts'
import type { Effect, Input, Persist } from '../../../src/raft/inputs-and-effects.ts'
import { Raft } from '../../../src/raft/raft.ts'
import type { Entry, LogIndex, LogPosition, NodeId } from '../../../src/raft/types.ts'
import { lastConfiguration } from '../durable-image.ts'
import { SimulatedApplier } from './applier.ts'
import { SimulatedDisk } from './disk.ts'
import { FormerDisks, incarnationOf } from './former-disks.ts'
import { LogMirror } from './history.ts'
import { Damage } from './log-file.ts'
import type { Packet } from './network.ts'
import { isRaftMessage, type NodeMessage } from './node-messages.ts'
import type { NodeParts } from './node-parts.ts'
import { NodeSnapshots } from './node-snapshots.ts'
import type { DataCopy } from './old-copies.ts'
import { PeerFilter } from './peer-filter.ts'
import { StateHashComparison } from './state-hash-comparison.ts'
import { SimulatedStateMachine } from './state-machine.ts'
import { TaskQueue } from './task-queue.ts'
import { must } from './violation.ts'
import { SimulatedWipedMark } from './wiped-mark.ts'

type Load = Extract<Effect, { kind: 'load' }>

/**
 * The real core on a simulated disk, network and state machine. Carries out all effects as the
 * real node does.
 */
export class SimulatedNode {
  readonly id: NodeId
  disk: SimulatedDisk
  /** may be behind the log after a crash, but never ahead of it */
  machine = new SimulatedStateMachine()
  raft: Raft
  log: LogMirror
  /** number of starts; distinguishes a leader from the same node after a restart */
  boot = 0
  up: boolean
  /** found a damaged disk at its last start, and does not run (C5) */
  cannotStart = false
  /** the compacted entries, which a lost state machine no longer has */
  before: readonly Entry[] = []
  /** the state machine was removed, and no snapshot has replaced it yet */
  hasLostMachine = false
  /** The state machine differs from the majority's. This survives restarts. */
  quarantined = false
  /**
   * Whether the node runs on an old copy of its files, and whether its core has found that out. Until then Raft promises
   * nothing if the node takes part, so it only listens. Afterwards the core itself has to keep silent (B18).
   */
  #oldCopy: 'no' | 'unnoticed' | 'found' = 'no'
  readonly #parts: NodeParts
  readonly #formerDisks = new FormerDisks()
  readonly wipedMark = new SimulatedWipedMark(this)
  readonly #peerFilter: PeerFilter
  #first: Configuration
  #applier: SimulatedApplier
  readonly #snapshots: NodeSnapshots
  readonly #stateHashes: StateHashComparison
  readonly #tasks: TaskQueue
  #time = 0
  #rate: number

  constructor(parts: NodeParts) {
    this.#parts = parts
    this.#tasks = new TaskQueue(parts.scheduler)
    this.id = parts.options.id
    const { slowest, fastest } = parts.mix.clocks
    this.#rate = slowest + (fastest - slowest) * parts.clock.share()
    this.#first = parts.first
    this.#snapshots = new NodeSnapshots({
      ...parts,
      node: this,
      send: sent => this.#send(sent),
      after: (ticks, happen) => this.#tasks.after(ticks, happen),
      restored: () => parts.observer.restored(this),
    })
    this.#stateHashes = new StateHashComparison({
      ...parts,
      node: this,
      send: sent => this.#send(sent),
    })
    this.#peerFilter = new PeerFilter(this, parts, parts.knownPeers)
    this.up = parts.first !== EMPTY_CONFIGURATION
    this.disk = this.#createDisk()
    this.#applier = this.#createApplier()
    this.raft = this.#createRaft()
    this.log = new LogMirror(parts.histories, [])
  }

  /** A new disk has a new incarnation (B17). */
  get incarnation(): string {
    return incarnationOf(this.id, this.#formerDisks.number)
  }

  /** The configuration in force on this node; if it is down, the last one. */
  get configuration(): Configuration {
    return this.raft.state.configuration
  }

  /** It was in the cluster's initial configuration. */
  get isInitialMember(): boolean {
    return this.#first !== EMPTY_CONFIGURATION
  }

  /** It was never started: it can be added as a member. */
  get isWaitingToJoin(): boolean {
    return !this.up && !this.isInitialMember && this.#formerDisks.number === 0
  }

  /** Its disk is damaged or was replaced: it has to join again. */
  get lost(): boolean {
    return this.cannotStart || this.#formerDisks.lost !== null
  }

  /** Whether the entry is on its disk, or on the disk that it lost. */
  holds(position: LogPosition): boolean {
    return this.#formerDisks.holds(this.disk, position)
  }

  /** Whether the entry is on any disk that it ever had. */
  everHeld(position: LogPosition): boolean {
    return this.#formerDisks.everHeld(this.disk, position)
  }

  /** Ticks at the rate of the node's own clock. A paused node misses its ticks. */
  tick(): void {
    if (this.paused || this.#oldCopy === 'unnoticed') return
    for (this.#time += this.#rate; this.#time >= 1; this.#time--) {
      this.step({ kind: 'tick' })
      this.#peerFilter.identifyMembers()
    }
    if (!this.up || this.#oldCopy !== 'no') return
    this.#peerFilter.refuseWipedMembers()
    this.wipedMark.tick()
  }

  /** Inputs that arrive meanwhile are handled after `resume`. */
  pause(): void {
    this.#tasks.paused = true
  }

  get paused(): boolean {
    return this.#tasks.paused
  }

  /** @param requestsFirst see `TaskQueue.resume` */
  resume(requestsFirst = false): void {
    this.#tasks.resume(requestsFirst)
  }

  /** Ends the faults of disk and clock. */
  calm(): void {
    this.#rate = 1
    this.disk.calm()
  }

  /**
   * Ignores messages from unknown incarnations, and those meant for another incarnation of this
   * node (B17).
   */
  receive({ message, fromIncarnation, toIncarnation }: Packet): void {
    if (!this.up || toIncarnation !== this.incarnation) return
    if (!this.#peerFilter.acceptsFrom(message.from, fromIncarnation)) return
    if (this.#oldCopy === 'unnoticed' && message.kind === 'timeout-now') return
    if (this.#oldCopy === 'found' && message.kind === 'request-vote')
      this.#parts.reached.add('old copy ignores a candidate')
    if (message.kind === 'notice') this.#tasks.now(() => this.#stateHashes.heard(message))
    else if (!isRaftMessage(message)) this.#tasks.now(() => this.#snapshots.receive(message))
    // Without its file, an install-snapshot is ignored.
    else if (message.kind !== 'install-snapshot' || this.#snapshots.isReady(message.header)) {
      this.step({ kind: 'receive', message })
    }
  }

  step(input: Input): void {
    if (!this.up) return
    if (this.paused) {
      const isRequest = input.kind === 'read' || input.kind === 'propose'
      this.#tasks.now(() => this.step(input), isRequest)
      return
    }
    const effects = this.raft.step(input)
    if (this.#oldCopy === 'found')
      must(!effects.some(hasMessage), 'B18: an old copy sends nothing once it is found')
    if (input.kind === 'snapshot-installed') this.log = this.#createMirror()
    this.#peerFilter.stepped(input, this.raft)
    for (const effect of effects) if (effect.kind === 'persist') this.log.follow(effect)
    this.#parts.observer.stepped(this, input, effects)
    for (const effect of effects) this.#carryOut(effect)
    this.#parts.observer.started(this, effects)
  }

  crash(): void {
    this.up = false
    this.boot++
    this.#tasks.clear()
    this.disk.crash()
    this.#snapshots.crash()
    this.#stateHashes.crash()
  }

  /** Fails if the disk is damaged. */
  restart(): void {
    try {
      this.disk.open()
    } catch (error) {
      this.#refuse(error)
      return
    }
    this.up = true
    this.#applier = this.#createApplier()
    this.raft = this.#createRaft()
    this.log = this.#createMirror()
    if (this.#oldCopy === 'found') this.#parts.reached.add('old copy restarted')
    if (this.quarantined) this.step({ kind: 'quarantine' })
    this.wipedMark.restart()
  }

  /** Replaces the disk by an empty one while the node is down. */
  wipe(): void {
    assert(!this.up, 'only the disk of a stopped node is replaced')
    this.#formerDisks.lost = this.disk
    this.#replaceDisk()
  }

  /** Replaces the files by an earlier copy of them while the node is down. The incarnation stays. */
  putBack({ image, machine, before }: DataCopy): void {
    assert(!this.up, 'only the disk of a stopped node is replaced')
    this.#formerDisks.lost = this.disk
    this.#snapshots.forget()
    this.disk = this.#createDisk()
    this.disk.load(image)
    this.machine = machine
    this.before = before
    this.#oldCopy = 'unnoticed'
  }

  /** Removes the state machine. Log and vote are complete. */
  loseMachine(): void {
    if (this.up) this.crash()
    this.machine.lose()
    this.hasLostMachine = true
  }

  /** The state machine ends before the log begins: the node can neither apply nor lead. */
  get needsSnapshot(): boolean {
    return this.machine.length < this.disk.image.base.index
  }

  /** A majority has another state hash: the node answers no more reads. */
  quarantine(): void {
    this.quarantined = true
    this.#parts.reached.add(`${this.raft.state.role.kind} quarantined`)
    this.#applier.abandon()
    this.step({ kind: 'quarantine' })
  }

  /** Removes the state machine, to be rebuilt from the log or by a snapshot. */
  replaceMachine(): void {
    this.loseMachine()
    this.quarantined = false
  }

  /** Starts with an empty disk, to be added as a new member. */
  join(): void {
    if (this.up) this.crash()
    this.boot++
    this.#first = EMPTY_CONFIGURATION
    this.#formerDisks.retire(this.disk)
    this.#replaceDisk()
    this.#formerDisks.lost = null
    this.cannotStart = false
    this.restart()
  }

  #replaceDisk(): void {
    this.#formerDisks.replace()
    this.#peerFilter.forget()
    this.wipedMark.clear()
    this.#snapshots.forget()
    this.disk = this.#createDisk()
    this.machine = new SimulatedStateMachine()
    this.before = []
    this.hasLostMachine = false
    this.quarantined = false
    this.#oldCopy = 'no'
  }

  #createDisk(): SimulatedDisk {
    const { options, mix, chance, damage, scheduler, faults, reached } = this.#parts
    return new SimulatedDisk({
      seed: options.seed,
      mix: mix.disk,
      chance,
      damage,
      scheduler,
      faults,
      reached,
      completed: writes => this.#completed(writes),
      failed: () => this.#stop(damage.happens(0.5) ? 'EIO' : 'ENOSPC'),
    })
  }

  #createApplier(): SimulatedApplier {
    const { machine, boot } = this
    const { observer } = this.#parts
    return new SimulatedApplier({
      machine,
      observer: {
        applied: entry => observer.applied(this, entry),
        settled: settled => observer.settled(settled),
        readable: readable => observer.readable(readable),
      },
      read: (from, upTo) => this.#read(from, upTo),
      later: happen => this.#later(happen),
      configured: configuration => this.#peerFilter.take(configuration),
      applied: (position, configuration) => {
        if (boot !== this.boot) return
        this.step({ kind: 'applied', position, configuration })
        if (boot === this.boot) this.#snapshots.compact()
      },
      checked: entry => this.#stateHashes.passed(entry),
    })
  }

  #createRaft(): Raft {
    const { options, chance } = this.#parts
    const seed = chance.within(0, 0xffff_fffe)
    const { machineConfiguration: current } = this
    const own = { seed, isInitialMember: this.isInitialMember, incarnation: this.incarnation }
    const recovered = this.disk.image.recovered(this.machine.position, current)
    const raft = new Raft(
      { ...options, ...own },
      { ...recovered, isOldCopy: this.#oldCopy === 'found' },
    )
    this.#peerFilter.started(raft)
    return raft
  }

  /** After a disk error the node must not continue (C6). */
  #stop(why: string): void {
    const { reached, observer } = this.#parts
    reached.add(`${why} stop`)
    this.crash()
    observer.stopped(this)
  }

  #refuse(error: unknown): void {
    if (!(error instanceof Damage)) throw error
    if (!this.cannotStart) this.#parts.reached.add('damage found at start')
    this.cannotStart = true
  }

  #carryOut(effect: Effect): void {
    const { observer } = this.#parts
    switch (effect.kind) {
      case 'send':
        this.#send(effect.message)
        break
      case 'persist':
        this.disk.persist(effect)
        break
      case 'load':
        this.#load(effect)
        break
      case 'apply':
        this.#applier.apply(effect)
        break
      case 'accepted':
        this.#applier.accepted(effect.first, effect.ids)
        observer.accepted(effect.ids)
        break
      case 'unchanged':
        break
      case 'old-copy':
        must(this.#oldCopy === 'unnoticed', 'B18: only an old copy is taken for one')
        this.#oldCopy = 'found'
        this.#parts.reached.add('old copy found')
        break
      case 'send-snapshot':
        this.#snapshots.send(effect.to, effect.atLeast)
        break
      case 'install-snapshot':
        this.#snapshots.install(effect)
        break
      case 'reject':
        observer.rejected(effect)
        break
      case 'read-ready':
        this.#applier.readReady(effect.ids, effect.index)
        break
    }
  }

  #send(message: NodeMessage): void {
    if (this.#oldCopy !== 'no') return
    if (isRaftMessage(message)) this.#parts.observer.sends(this, message)
    const toIncarnation = this.#parts.incarnationOf(message.to)
    if (!this.#peerFilter.maySend(message, toIncarnation)) return
    this.#parts.send({ message, fromIncarnation: this.incarnation, toIncarnation })
  }

  #completed(writes: readonly Persist[]): void {
    if (this.paused) {
      this.#tasks.now(() => this.#completed(writes))
      return
    }
    if (this.#parts.observer.crashesAt(this)) return
    const { boot } = this
    for (const { receipt, whenDurable } of writes) {
      for (const message of whenDurable) this.#send(message)
      this.step({ kind: 'persisted', receipt })
      if (boot !== this.boot) return
    }
  }

  #load({ to, from, upTo, term, bytesMax }: Load): void {
    this.#later(() => {
      const isGone = from <= this.disk.image.base.index
      const entries = isGone ? [] : this.#read(from, upTo, bytesMax)
      if (entries === null) return
      this.step({ kind: 'loaded', to, term, entries })
    })
  }

  /** Null: the disk returned damaged data, and the node has stopped. */
  #read(from: LogIndex, upTo: LogIndex, bytesMax?: number): readonly Entry[] | null {
    try {
      return this.disk.read(from, upTo, bytesMax)
    } catch (error) {
      if (!(error instanceof Damage)) throw error
      this.#stop('damage')
      return null
    }
  }

  /** The last configuration that the state machine has applied. */
  get machineConfiguration(): Configuration {
    return lastConfiguration(this.machine.entries) ?? this.#first
  }

  #createMirror(): LogMirror {
    return new LogMirror(this.#parts.histories, [...this.before, ...this.disk.image.entries])
  }

  /** Runs the callback after some ticks, unless the node crashes meanwhile. */
  #later(happen: () => void): void {
    this.#tasks.after(this.#parts.chance.within(0, 2), happen)
  }
}

function hasMessage(effect: Effect): boolean {
  return effect.kind === 'send' || (effect.kind === 'persist' && effect.whenDurable.length > 0)
}
