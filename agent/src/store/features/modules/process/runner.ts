/**
 * Does one thing at a time with a module's state, so that nothing sees a command that is not stored (rule F2). It works in
 * rounds, and brings the state up to date before each part of a round:
 *
 *     reads ─► one task of the agent ─► new commands, as one batch
 *
 * So requests of one kind cannot keep out the others, even if each of them makes the state useless.
 */

import { AsyncResource } from 'node:async_hooks'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { NotServing } from '../../../../framework/store-api/node-api.ts'
import { SystemClock } from '../../../../shared/os/clock.ts'
import type { Result } from '../../../engines/state-machine.ts'
import { Batching } from '../../../node/batching.ts'
import type { Appended, NewBatch, View } from '../shared/protocol.ts'
import type { Command, ModuleRoutes, ModuleState, Present, Query } from './module-state.ts'
import { realNow } from './real-clocks.ts'
import type { Thrown } from './time-limit.ts'

/** A batch takes no further command once its commands have this size. */
const BATCH_BYTES = 512 * 1024

/** `elsewhere`: this process cannot do it, and nothing was changed. */
type Served<Value> = { readonly value: Value; readonly index: number } | Thrown | 'elsewhere'
/** `ms` is its part of the time that the queries of its round have taken. */
export type Queried = (Exclude<Served<Uint8Array>, string> & { readonly ms: number }) | 'elsewhere'
/** `refused`: the batch was not stored, and the command may be proposed again. */
export type Proposed = Served<Result> | Exclude<Appended, number>

/** What the runner needs of the agent. */
export interface RunnerAgent {
  readonly view: Pick<View, 'sequence' | 'mayRun' | 'isRetired'>
  append(batch: NewBatch): Promise<Appended>
  enter(state: 'running' | 'differs', routes?: ModuleRoutes): void
  end(error: unknown): void
}

/** A request that waits for its routes. */
interface Start {
  /** The batch that the state must include. */
  readonly sequence: number
  settle(routes: ModuleRoutes | 'elsewhere'): void
}

interface Read {
  readonly sequence: number
  readonly query: Query
  settle(outcome: Queried): void
}

interface Proposal extends Command {
  readonly request: number
  /** An earlier command of its request is stored, so the request cannot be sent to another process. */
  readonly isContinuation: boolean
  settle(outcome: Proposed): void
}

interface Task {
  run(): Promise<void>
  reject(error: Error): void
}

export class Runner {
  /** Which commands run. */
  admits: 'all' | 'continuations' | 'none' = 'all'
  readonly #agent: RunnerAgent
  readonly #state: ModuleState
  #reads: (Start | Read)[] = []
  #proposals: Proposal[] = []
  readonly #tasks: Task[] = []
  readonly #batching = new Batching(new SystemClock(), () => this.wake(), 'commands')
  /** The loop must not inherit the asynchronous context of the user's code that wakes it. */
  readonly #scope = new AsyncResource('Runner')
  /** `due`: another round follows. */
  #loop: 'asleep' | 'due' | 'in-last-round' = 'asleep'

  constructor(agent: RunnerAgent, state: ModuleState) {
    this.#agent = agent
    this.#state = state
  }

  /** Calls `settle` once the state includes this batch. */
  start(start: Start): void {
    const { present } = this.#state
    if (present !== null && present.sequence >= start.sequence) start.settle(present.routes)
    else this.#add(this.#reads, start)
  }

  query(sequence: number, query: Query): Promise<Queried> {
    return new Promise(settle => this.#add(this.#reads, { sequence, query, settle }))
  }

  propose(proposal: Omit<Proposal, 'settle'>): Promise<Proposed> {
    // With a field after a leading spread, V8 would make a hidden class for each object.
    return new Promise(settle => this.#add(this.#proposals, { settle, ...proposal }))
  }

  /** Runs `act` between two batches, when the state is up to date. */
  task<Value>(act: () => Promise<Value>): Promise<Value> {
    return new Promise((resolve, reject) =>
      this.#add(this.#tasks, { run: () => act().then(resolve, reject), reject }),
    )
  }

  wake(): void {
    const wasAsleep = this.#loop === 'asleep'
    this.#loop = 'due'
    if (wasAsleep)
      this.#scope.runInAsyncScope(() => this.#work()).catch(error => this.#agent.end(error))
  }

  #add<Item>(list: Item[], item: Item): void {
    list.push(item)
    this.wake()
  }

  async #work(): Promise<void> {
    while (this.#loop === 'due') {
      // The routes go on meanwhile, so that their commands share a batch.
      await nextTurn()
      this.#loop = 'in-last-round'
      await this.#round()
    }
    this.#loop = 'asleep'
  }

  async #round(): Promise<void> {
    const present = await this.#catchUp()
    if (present !== null) this.#read(present)
    if (present === null || this.#hasEnded) return this.#giveUp()
    this.#agent.enter('running', present.routes)
    if (this.#tasks.length > 0) await this.#atHead(async () => this.#tasks.shift()?.run())
    if (this.#isBatchDue()) await this.#atHead(head => this.#runCommands(head))
    const isBehind = (this.#state.present?.sequence ?? -1) < this.#agent.view.sequence
    if (isBehind || this.#reads.length > 0) this.wake()
  }

  /** This process will get no further with what is stored. */
  get #hasEnded(): boolean {
    return this.#agent.view.isRetired || this.#state.isStuck
  }

  /** Brings the state to the head as it is now, so that nobody sees an older state than before. Null if it cannot. */
  async #catchUp(): Promise<Present | null> {
    const { sequence } = this.#agent.view
    for (;;) {
      const { present } = this.#state
      if (present !== null && present.sequence >= sequence) return present
      if (this.#hasEnded) return null
      await this.#state.advance()
    }
  }

  /** If the head moves on meanwhile, `act` is left to the next round. */
  async #atHead(act: (head: Present) => Promise<void>): Promise<void> {
    const present = await this.#catchUp()
    if (present && present.sequence >= this.#agent.view.sequence && !this.#hasEnded)
      await act(present)
    this.wake()
  }

  /** The agent keeps the requests until a process can serve them. */
  #giveUp(): void {
    if (!this.#agent.view.isRetired) this.#agent.enter('differs')
    for (const { settle } of [...this.#reads.splice(0), ...this.#proposals.splice(0)])
      settle('elsewhere')
    for (const { reject } of this.#tasks.splice(0)) reject(new NotServing('it lacks its state'))
  }

  /** Starts requests and answers queries, as far as the state is new enough. */
  #read({ sequence, index, routes }: Present): void {
    const queries: Read[] = []
    for (const read of this.#reads.splice(0)) {
      if (read.sequence > sequence) this.#reads.push(read)
      else if ('query' in read) queries.push(read)
      else read.settle(routes)
    }
    if (queries.length === 0) return
    const start = realNow()
    const answers = this.#state.query(queries.map(({ query }) => query))
    const ms = (realNow() - start) / answers.length
    this.#reads = [...queries.splice(answers.length), ...this.#reads]
    for (const [at, value] of answers.entries())
      queries[at]?.settle(value instanceof Uint8Array ? { value, index, ms } : { ...value, ms })
  }

  #isAdmitted({ isContinuation }: Proposal): boolean {
    return this.admits === 'all' || (this.admits === 'continuations' && isContinuation)
  }

  /** Proposals may wait for those of other clients, to share a batch. */
  #isBatchDue(): boolean {
    const isHeld = this.#batching.holds(this.#proposals.length, 0)
    return !isHeld && this.#proposals.some(proposal => this.#isAdmitted(proposal))
  }

  /** Removes the proposals that are next in turn. */
  #takeProposals(): Proposal[] {
    const taken: Proposal[] = []
    let bytes = 0
    this.#proposals = this.#proposals.filter(proposal => {
      if (bytes >= BATCH_BYTES || !this.#isAdmitted(proposal)) return true
      bytes += proposal.bytes.length
      taken.push(proposal)
      return false
    })
    return taken
  }

  async #runCommands({ sequence: after }: Present): Promise<void> {
    const taken = this.#takeProposals()
    if (taken.length === 0 || !this.#agent.view.mayRun) {
      for (const { settle } of taken) settle('refused')
      return
    }
    const { outcomes, batch } = this.#state.run(taken)
    this.#proposals = [...taken.splice(outcomes.length), ...this.#proposals]
    if (batch === null) {
      for (const [at, { settle }] of taken.entries()) settle(outcomes[at] as Thrown)
      return
    }

    const ran = taken.map((proposal, at) => ({
      proposal,
      outcome: outcomes[at] as Result | Thrown,
    }))
    const done = ran.filter(({ outcome }) => !('thrown' in outcome))
    const requests = done.map(({ proposal }) => proposal.request)
    const index = await this.#agent.append({ after, requests, ...batch })
    if (typeof index === 'number') this.#state.confirm(index)
    else this.#state.discard()
    // Their clients count as under way, since they are about to send their next commands.
    this.#batching.noteConcurrent(this.#proposals.length + ran.length)
    for (const { proposal, outcome } of ran) proposal.settle(proposedOf(outcome, index))
  }
}

/** A throw may rest on stale data, or on other commands of its batch. It has changed nothing, so it can always run again. */
function proposedOf(outcome: Result | Thrown, index: Appended): Proposed {
  if ('thrown' in outcome) return typeof index === 'number' ? outcome : 'refused'
  return typeof index === 'number' ? { value: outcome, index } : index
}
