import { assert } from '../../../src/lib/pure/assert.ts'
import { decodeConfiguration } from '../../../src/raft/codec.ts'
import type { Configuration } from '../../../src/raft/configuration.ts'
import type { Effect } from '../../../src/raft/inputs-and-effects.ts'
import type { Entry, LogIndex, LogPosition, RequestId, Term } from '../../../src/raft/types.ts'
import { lastConfiguration } from '../durable-image.ts'
import type { SimulatedStateMachine } from './state-machine.ts'

type Apply = Extract<Effect, { kind: 'apply' }>

/** Receives what the state machine has applied. */
export interface ApplyObserver {
  applied(entry: Entry): void
  /** The entry at the position of a proposal was applied on this node. */
  settled(settled: Settled): void
  readable(readable: Readable): void
}

export interface Settled {
  readonly id: RequestId
  readonly entry: Entry
  /**
   * true: the entry is that of the proposal; false: another leader's entry stands at its position
   */
  readonly isOwn: boolean
  /** false: an earlier attempt of the same request had taken effect before */
  readonly tookEffect: boolean
  readonly machine: SimulatedStateMachine
}

/** The state machine has reached the read index of these reads. */
export interface Readable {
  readonly ids: readonly RequestId[]
  readonly index: LogIndex
  readonly machine: SimulatedStateMachine
}

interface Parts {
  readonly machine: SimulatedStateMachine
  readonly observer: ApplyObserver
  /** Null: the disk is damaged and the node has stopped. */
  readonly read: (from: LogIndex, upTo: LogIndex) => readonly Entry[] | null
  /** Runs the callback some ticks later, unless the node crashes meanwhile. */
  readonly later: (happen: () => void) => void
  /** Called for each applied configuration, in order. */
  readonly configured: (configuration: Configuration) => void
  readonly applied: (position: LogPosition, configuration: Configuration | null) => void
  /** Called when exactly this check entry is the last applied one. */
  readonly checked: (entry: Entry) => void
}

/**
 * Applies entries from the log, and answers the requests and reads that wait for them. Lives until
 * the node restarts.
 */
export class SimulatedApplier {
  readonly #parts: Parts
  /** proposals that wait for their outcome, by index */
  readonly #pending = new Map<LogIndex, { id: RequestId; term: Term }>()
  readonly #applies: Apply[] = []
  /** reads that wait until their read index is applied */
  #readings: { readonly ids: readonly RequestId[]; readonly index: LogIndex }[] = []

  constructor(parts: Parts) {
    this.#parts = parts
  }

  accepted(first: LogPosition, ids: readonly RequestId[]): void {
    for (const [at, id] of ids.entries()) {
      this.#pending.set((first.index + at) as LogIndex, { id, term: first.term })
    }
  }

  readReady(ids: readonly RequestId[], index: LogIndex): void {
    this.#readings.push({ ids, index })
    this.#answerReads()
  }

  /** The node is quarantined: nothing that waits here is answered. */
  abandon(): void {
    this.#pending.clear()
    this.#readings = []
  }

  /** The state machine handles one `apply` at a time, in order. */
  apply(apply: Apply): void {
    this.#applies.push(apply)
    if (this.#applies.length === 1) this.#applyLater()
  }

  #applyLater(): void {
    const { later, read, applied } = this.#parts
    later(() => {
      const apply = this.#applies[0]
      if (apply === undefined) return
      const entries = apply.entries ?? read(apply.from, apply.upTo)
      if (entries === null) return
      for (const entry of entries) this.#applyOne(entry)
      this.#answerReads()
      const last = entries.at(-1)
      assert(last?.index === apply.upTo, 'all requested entries are applied')
      this.#applies.shift()
      if (this.#applies.length > 0) this.#applyLater()
      applied({ index: last.index, term: last.term }, lastConfiguration(entries))
    })
  }

  #applyOne(entry: Entry): void {
    const { machine, observer, configured } = this.#parts
    const tookEffect = machine.apply(entry)
    if (entry.kind === 'configuration') configured(decodeConfiguration(entry.payload))
    observer.applied(entry)
    if (entry.kind === 'check') this.#parts.checked(entry)
    const pending = this.#pending.get(entry.index)
    if (pending === undefined) return
    this.#pending.delete(entry.index)
    const isOwn = pending.term === entry.term
    observer.settled({ id: pending.id, entry, isOwn, tookEffect, machine })
  }

  #answerReads(): void {
    const { machine, observer } = this.#parts
    const readable = this.#readings.filter(({ index }) => index <= machine.length)
    this.#readings = this.#readings.filter(({ index }) => index > machine.length)
    for (const { ids, index } of readable) observer.readable({ ids, index, machine })
  }
}
