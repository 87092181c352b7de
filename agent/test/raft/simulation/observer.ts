import type { Effect, Input } from '../../../src/raft/inputs-and-effects.ts'
import type { Message } from '../../../src/raft/messages.ts'
import type { Entry } from '../../../src/raft/types.ts'
import type { Readable, Settled } from './applier.ts'
import type { SimulatedNode } from './node.ts'

type Reject = Extract<Effect, { kind: 'reject' }>

/** Receives the events of all nodes: the invariants, the clients and the nemesis listen. */
export interface Observer {
  /** Called after a step, before its effects are carried out. */
  stepped(node: SimulatedNode, input: Input, effects: readonly Effect[]): void
  /** Called after the effects of a step were started. */
  started(node: SimulatedNode, effects: readonly Effect[]): void
  sends(node: SimulatedNode, message: Message): void
  applied(node: SimulatedNode, entry: Entry): void
  /** The state machine was replaced by a snapshot; the core does not know it yet. */
  restored(node: SimulatedNode): void
  accepted(ids: readonly number[]): void
  rejected(reject: Reject): void
  settled(settled: Settled): void
  readable(readable: Readable): void
  /** A write is durable, and the node does not know it yet. True: the node crashes now. */
  crashesAt(node: SimulatedNode): boolean
  /** The node stopped because of a disk error or damaged data. */
  stopped(node: SimulatedNode): void
}
