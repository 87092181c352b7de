import { setImmediate as nextTurn } from 'node:timers/promises'
import { asLogIndex, asTerm, type LogIndex } from '../../../src/raft/types.ts'
import type { KvAnswer, KvQuery } from '../../../src/store/api/kv/query.ts'
import type { NodeStatus, ReadOutcome, WriteOutcome } from '../../../src/store/api/node-api.ts'
import { SimulatedNode } from './simulated-node.ts'

/** A node as the site manager sees it: each call takes a turn of the event loop, and its result is a copy. */
export class DistantNode {
  readonly #store: SimulatedNode
  term = 3
  queries = 0
  /** proposals that were sent, whether or not they are applied yet */
  proposals = 0
  /** Proposals are in the log, but are not committed until it is resolved. */
  gate: Promise<void> = Promise.resolve()
  /** Runs between a query and its reply. */
  afterQuery: () => unknown = () => {}
  #uncommitted = 0
  #calls = 0
  #roundTrips = 0

  constructor(store: SimulatedNode = new SimulatedNode()) {
    this.#store = store
  }

  get machine(): SimulatedNode['machine'] {
    return this.#store.machine
  }

  /** Another connection to the same data, with its own counts and `afterQuery`. */
  secondView(): DistantNode {
    return new DistantNode(this.#store)
  }

  /** Calls that overlap count as one round trip. */
  async roundTripsOf(act: () => Promise<unknown>): Promise<number> {
    const before = this.#roundTrips
    await act()
    return this.#roundTrips - before
  }

  status(): NodeStatus {
    const status = this.#store.status()
    const lastIndex = asLogIndex(status.lastIndex + this.#uncommitted)
    return { ...status, term: asTerm(this.term), lastIndex }
  }

  query(query: KvQuery): Promise<KvAnswer> {
    return this.#call(async () => {
      const answer = structuredClone(await this.#store.query(structuredClone(query)))
      this.queries++
      await this.afterQuery()
      return answer
    })
  }

  propose(command: Uint8Array): Promise<WriteOutcome> {
    this.proposals++
    this.#uncommitted++
    return this.#call(async () => {
      await this.gate
      return this.#store.propose(command).finally(() => this.#uncommitted--)
    })
  }

  readBarrier(): Promise<ReadOutcome> {
    return this.#call(() => this.#store.readBarrier())
  }

  waitApplied(index: LogIndex): Promise<boolean> {
    return this.#call(async () => {
      while (this.#store.applied < index) await nextTurn()
      return true
    })
  }

  async #call<Result>(act: () => Promise<Result>): Promise<Result> {
    if (this.#calls++ === 0) this.#roundTrips++
    await nextTurn()
    const result = await act()
    await nextTurn()
    this.#calls--
    return result
  }
}
