/**
 * Does one thing at a time with a state machine's state, so that nothing sees a command that is not stored (rule F2). It works in
 * rounds, and brings the state up to date before each part of a round:
 *
 *     reads ─► one task of the agent ─► new commands, as one batch
 *
 * In memory, a failed command or query forces a rebuild of the state. Because each part of a round begins with that rebuild, a
 * stream of failing queries cannot keep commands from running, nor the other way round. turns/turns.ts decides whose queries and
 * commands a round takes, and in which order.
 */

import { AsyncResource } from 'node:async_hooks'
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { SystemClock } from '../../lib/os/clock.ts'
import type { Result } from '../../sdk/engine/state-machine.ts'
import { Rejection } from '../../sdk/machine/contract/rejection.ts'
import { NotServing } from '../../store/api/node-api.ts'
import { Batching } from '../../store/node/batching.ts'
import type { CallerId } from '../shared/caller-id.ts'
import type { Handler } from '../shared/handler-note.ts'
import type { Appended, NewBatch, View } from '../shared/protocol.ts'
import { type CallOutcome, countCall } from './call-counts.ts'
import type {
  Command,
  KeyedCommand,
  MachineData,
  MachineRoutes,
  Present,
  Query,
} from './machine-state.ts'
import { realNow } from './real-clocks.ts'
import { noteRunning } from './running-handler.ts'
import type { Thrown } from './time-limit.ts'
import { Turns } from './turns/turns.ts'

/** A batch takes no further command once its commands have this size. */
const BATCH_BYTES = 512 * 1024
/**
 * Callers are charged for the time to store a batch only from this size on. Below it, the time is the latency of disks and
 * network.
 */
const LONG_BATCH_BYTES = 32 * 1024
const LONG_READS_MS = 500
const OVERDUE_CHECK_MS = 200

/** Nothing was changed. `elsewhere`: this process cannot do it. `dropped`: it has waited too long, or is no longer wanted. */
export type NotRun = 'elsewhere' | 'dropped'
type Served<Value> = { readonly value: Value; readonly index: number } | Thrown | NotRun
/** `ms` is how long the query has run, and `sequence` the last batch that it has seen. */
export type Queried =
  | (Exclude<Served<Uint8Array>, string> & { readonly ms: number; readonly sequence: number })
  | NotRun
/** `refused`: the batch was not stored, and the command may be proposed again. */
export type Proposed = Served<Result> | Exclude<Appended, number>

/** What the runner needs of the agent. */
export interface RunnerAgent {
  readonly view: Pick<View, 'sequence' | 'mayRun' | 'isRetired'>
  append(batch: NewBatch): Promise<Appended>
  enter(state: 'running' | 'differs', routes?: MachineRoutes): void
  end(error: unknown): void
}

/** Says for whom a command or query waits, and how long. */
export interface Ticket {
  readonly callerId: CallerId
  /** This is missing if none of the author's code runs. */
  readonly handler?: Handler | undefined
  /** The work is dropped if it still waits at this time, by `realNow`. Only a client's work has such a deadline. */
  readonly waitsUntil?: number
  /** An earlier command of its request is stored, so the request cannot be sent to another process. */
  readonly isContinuation?: boolean
  /** Whether nobody wants the result any more. Only a query has this. */
  readonly isAbandoned?: () => boolean
}

/** A request that waits for its routes. */
interface Start extends Pick<Ticket, 'waitsUntil'> {
  /** The batch that the state must include. */
  readonly sequence: number
  settle(routes: MachineRoutes | NotRun): void
}

interface Work extends Ticket {
  /** How long the command or query has run. */
  ms: number
}

interface Read extends Query, Work {
  readonly sequence: number
  settle(outcome: Queried): void
}

interface Proposal extends Command, Work {
  readonly request: number
  /** No response waits for a further command of its request. So it may run while a deployment waits for routes. */
  readonly isLast?: () => boolean
  /** Whether the command may run in the batch after this one (rule G6). If not, it is refused. */
  readonly mayFollow?: (head: number) => boolean
  settle(outcome: Proposed): void
}

interface Done {
  readonly proposal: Proposal
  readonly outcome: Result | Thrown
}

interface Task {
  run(): Promise<void>
  reject(error: Error): void
}

export class Runner {
  /** Which commands run. A deployment first admits only those that let routes finish, and then none: see `Server.freeze`. */
  admits: 'all' | 'continuations' | 'none' = 'all'
  readonly #agent: RunnerAgent
  readonly #state: MachineData
  #starts: Start[] = []
  #reads: Read[] = []
  #proposals: Proposal[] = []
  readonly #tasks: Task[] = []
  readonly #batching = new Batching(new SystemClock(), () => this.wake(), 'commands')
  readonly #turns = new Turns(new SystemClock(), () => this.wake())
  #running: Work | null = null
  #runningSince = 0
  /** Whose command or query has failed last. If the state must be built again, that time is theirs. */
  #lastFailed: CallerId | null = null
  #overdueCheck: NodeJS.Timeout | null = null
  /** The loop must not inherit the asynchronous context of the user's code that wakes it. */
  readonly #scope = new AsyncResource('Runner')
  /** `due` means that another round follows. */
  #loop: 'asleep' | 'due' | 'in-last-round' = 'asleep'

  constructor(agent: RunnerAgent, state: MachineData) {
    this.#agent = agent
    this.#state = state
  }

  /** Calls `settle` once the state includes this batch. */
  start(start: Start): void {
    const { present } = this.#state
    if (present !== null && present.sequence >= start.sequence) start.settle(present.routes)
    else this.#add(this.#starts, start)
  }

  query(sequence: number, query: Query & Ticket): Promise<Queried> {
    this.#noteTraffic(query)
    return new Promise(settle => {
      const read: Read = { sequence, settle, ms: 0, onStart: () => this.#switchTo(read), ...query }
      this.#add(this.#reads, read)
    })
  }

  propose(command: Omit<Proposal, 'settle' | 'ms'>): Promise<Proposed> {
    this.#noteTraffic(command)
    return new Promise(settle => {
      const onStart = (): void => this.#switchTo(proposal)
      // With a field after a leading spread, V8 would make a hidden class for each object.
      const proposal: Proposal = { settle, ms: 0, onStart, ...command }
      this.#add(this.#proposals, proposal)
    })
  }

  /** Looks for the stored result of a command that cannot run now. */
  recall(command: KeyedCommand): Promise<Proposed | null> {
    const find = async (): Promise<Proposed | null> => {
      const value = this.#state.recall(command)
      // The result counts only together with the failures before it (rule G7), which cannot be stored now.
      if (value !== null && command.idempotency.failures?.length) return 'unknown'
      return value && { value, index: this.#state.present?.index ?? 0 }
    }
    return this.task(find).catch(() => 'elsewhere')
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
    this.#overdueCheck ??= this.#scope.runInAsyncScope(() =>
      setTimeout(() => this.#dropOverdue(), OVERDUE_CHECK_MS).unref(),
    )
    this.wake()
  }

  /**
   * Drops the work that has waited too long. A timer calls this, because a round can wait long for the state. The commands of a batch under
   * way are in none of these lists.
   */
  #dropOverdue(): void {
    const now = realNow()
    const keeps = ({ waitsUntil = now, settle }: Start | Read | Proposal): boolean => {
      if (now > waitsUntil) settle('dropped')
      return now <= waitsUntil
    }
    this.#starts = this.#starts.filter(keeps)
    this.#reads = this.#reads.filter(keeps)
    this.#proposals = this.#proposals.filter(keeps)
    if (this.#starts.length + this.#reads.length + this.#proposals.length > 0)
      this.#overdueCheck?.refresh()
    else this.#overdueCheck = null
  }

  #noteTraffic({ callerId, waitsUntil }: Ticket): void {
    if (waitsUntil !== undefined) this.#turns.noteTraffic(callerId)
  }

  /** Charges the work that has run until now. */
  #switchTo(next: Work | null): void {
    const now = realNow()
    if (this.#running !== null) {
      this.#running.ms += now - this.#runningSince
      this.#turns.charge(this.#running.callerId, now - this.#runningSince)
    }
    noteRunning(next?.handler ?? null)
    this.#running = next
    this.#runningSince = now
  }

  /**
   * Work waits while its caller rests, with two exceptions: it has already run in a batch that was undone, or a deployment
   * waits for its route.
   */
  #hasTurn({ callerId, isContinuation, ms }: Work): boolean {
    if (ms > 0 || (isContinuation && this.admits !== 'all')) return true
    return !this.#turns.isResting(callerId)
  }

  async #work(): Promise<void> {
    while (this.#loop === 'due') {
      // The routes go on meanwhile, so that their commands share a batch.
      await yieldToEventLoop()
      this.#loop = 'in-last-round'
      await this.#round()
    }
    this.#loop = 'asleep'
  }

  async #round(): Promise<void> {
    const present = await this.#catchUp()
    this.#turns.beginRound()
    const start = realNow()
    if (present !== null) this.#read(present)
    // Lets a report go out. Slow queries and then a slow command could together exceed the time for which a process may be silent.
    if (realNow() > start + LONG_READS_MS) await yieldToEventLoop()
    if (present === null || this.#hasEnded) return this.#giveUp()
    this.#agent.enter('running', present.routes)
    if (this.#tasks.length > 0) await this.#atHead(async () => this.#tasks.shift()?.run())
    if (this.#isBatchDue()) await this.#atHead(head => this.#runCommands(head))
    const { sequence } = this.#agent.view
    const isBehind = (this.#state.present?.sequence ?? -1) < sequence
    // A query that must see a batch which the agent still lacks waits for the agent's `wake`.
    const isDue = (read: Read): boolean => read.sequence <= sequence && this.#hasTurn(read)
    if (isBehind || this.#starts.length > 0 || this.#reads.some(isDue)) this.wake()
  }

  /** This process will get no further with what is stored. */
  get #hasEnded(): boolean {
    return this.#agent.view.isRetired || this.#state.isStuck
  }

  /** Brings the state to the head as it is now, so that nobody sees an older state than before. Returns null if it cannot. */
  async #catchUp(): Promise<Present | null> {
    const { sequence } = this.#agent.view
    const cause = this.#state.present === null ? this.#lastFailed : null
    if (cause !== null) this.#lastFailed = null
    let isAfterFailure = cause !== null
    for (;;) {
      const { present } = this.#state
      if (present !== null && present.sequence >= sequence) {
        if (!isAfterFailure || this.#starts.length === 0) return present
        // The requests that have waited for the rebuild must queue their commands and queries now, before the next failure
        // drops the state again.
        isAfterFailure = false
        this.#startRequests(present)
        await yieldToEventLoop()
        continue
      }
      if (this.#hasEnded) return null
      const start = realNow()
      await this.#state.advance()
      if (cause !== null) this.#turns.charge(cause, realNow() - start)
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
    for (const waiting of [this.#starts, this.#reads, this.#proposals])
      for (const { settle } of waiting.splice(0)) settle('elsewhere')
    for (const { reject } of this.#tasks.splice(0)) reject(new NotServing('it lacks its state'))
  }

  #startRequests({ sequence, routes }: Present): void {
    for (const start of this.#starts.splice(0)) {
      if (start.sequence > sequence) this.#starts.push(start)
      else start.settle(routes)
    }
  }

  /** Starts requests and answers queries, as far as the state is new enough. */
  #read(present: Present): void {
    const { sequence } = present
    this.#startRequests(present)
    const queries: Read[] = []
    for (const read of this.#reads.splice(0)) {
      if (read.isAbandoned?.()) read.settle('dropped')
      else if (read.sequence <= sequence && this.#hasTurn(read)) queries.push(read)
      else this.#reads.push(read)
    }
    if (queries.length > 0) this.#answer(queries, present)
  }

  #answer(queries: Read[], { sequence, index }: Present): void {
    const answers = this.#state.query(this.#turns.sort(queries))
    this.#switchTo(null)
    this.#reads = [...queries.splice(answers.length), ...this.#reads]
    for (const [at, read] of queries.entries()) {
      const value = answers[at] as Uint8Array | Thrown
      const { ms, callerId, settle } = read
      if ('thrown' in value) this.#lastFailed = callerId
      this.#noteTraffic(read)
      const outcome =
        'thrown' in value ? { ...value, ms, sequence } : { value, index, ms, sequence }
      countWork(read, outcome)
      settle(outcome)
    }
  }

  #isAdmitted(proposal: Proposal): boolean {
    if (this.admits === 'all') return this.#hasTurn(proposal)
    if (this.admits === 'none') return false
    return (
      proposal.isContinuation === true || (proposal.isLast?.() === true && this.#hasTurn(proposal))
    )
  }

  /** Proposals may wait for those of other clients, to share a batch. */
  #isBatchDue(): boolean {
    const admitted = this.#countAdmitted()
    return !this.#batching.holds(admitted, 0) && admitted > 0
  }

  #countAdmitted(): number {
    return this.#proposals.reduce((sum, proposal) => sum + Number(this.#isAdmitted(proposal)), 0)
  }

  /** Removes the proposals that are next in turn. */
  #takeProposals(): Proposal[] {
    const taken: Proposal[] = []
    let bytes = 0
    this.#proposals = this.#turns.sort(this.#proposals).filter(proposal => {
      if (bytes >= BATCH_BYTES || !this.#isAdmitted(proposal)) return true
      bytes += proposal.bytes.length
      taken.push(proposal)
      return false
    })
    return taken
  }

  async #runCommands({ sequence: after }: Present): Promise<void> {
    const taken = this.#takeProposals().filter(({ mayFollow, settle }) => {
      const mayRun = this.#agent.view.mayRun && mayFollow?.(after) !== false
      if (!mayRun) settle('refused')
      return mayRun
    })
    if (taken.length === 0) return
    const { outcomes, batch } = this.#state.run(taken)
    this.#switchTo(null)
    const failed = taken[outcomes.findLastIndex(outcome => 'thrown' in outcome)]
    if (failed !== undefined) this.#lastFailed = failed.callerId
    this.#proposals = [...taken.splice(outcomes.length), ...this.#proposals]
    if (batch === null) {
      for (const [at, proposal] of taken.entries()) finish(proposal, outcomes[at] as Thrown)
      return
    }

    const ran = taken.map((proposal, at) => ({
      proposal,
      outcome: outcomes[at] as Result | Thrown,
    }))
    const done = ran.filter(({ outcome }) => !('thrown' in outcome))
    const requests = done.map(({ proposal }) => proposal.request)
    const start = realNow()
    const index = await this.#agent.append({ after, requests, ...batch })
    this.#chargeStoring(done, realNow() - start)
    if (typeof index === 'number') this.#state.confirm(index)
    else this.#state.discard()
    // Their clients count as under way, since they are about to send their next commands.
    this.#batching.noteConcurrent(this.#countAdmitted() + ran.length)
    for (const { proposal, outcome } of ran) {
      this.#noteTraffic(proposal)
      finish(proposal, proposedOf(outcome, index))
    }
  }

  /** Nothing else runs while a batch is stored, and long arguments and results make that slow. So their callers pay for it. */
  #chargeStoring(done: readonly Done[], ms: number): void {
    const bytes = done.reduce((sum, each) => sum + bytesOf(each), 0)
    if (bytes < LONG_BATCH_BYTES) return
    for (const each of done)
      this.#turns.charge(each.proposal.callerId, (ms * bytesOf(each)) / bytes)
  }
}

function finish(proposal: Proposal, outcome: Proposed): void {
  countWork(proposal, outcome)
  proposal.settle(outcome)
}

function bytesOf({ proposal, outcome }: Done): number {
  return proposal.bytes.length + (('value' in outcome && outcome.value?.length) || 0)
}

/**
 * A throw is final only if its batch is stored. Otherwise the command may have thrown because of stale data, or of commands that
 * are now undone. It has changed nothing, so it can run again even if the outcome of the batch is unknown.
 */
function proposedOf(outcome: Result | Thrown, index: Appended): Proposed {
  if ('thrown' in outcome) return typeof index === 'number' ? outcome : 'refused'
  return typeof index === 'number' ? { value: outcome, index } : index
}

/** Counts a command or query for the metrics. Those that a timer or an action calls count as a part of its own call. */
function countWork({ handler, callerId, ms }: Work, outcome: Proposed | Queried): void {
  if (handler === undefined || handler.timer || typeof outcome === 'string') return
  countCall(handler.name, ms, callOutcomeOf(outcome), callerId)
}

function callOutcomeOf(outcome: Exclude<Proposed | Queried, string>): CallOutcome {
  if ('thrown' in outcome) return outcome.thrown instanceof Rejection ? 'rejected' : 'failed'
  return 'kind' in outcome.value && outcome.value.kind === 'rejected' ? 'rejected' : 'done'
}
