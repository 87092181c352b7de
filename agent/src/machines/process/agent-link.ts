/** The agent, as a state machine's process sees it. */

import type { Channel } from '../../lib/children/channel.ts'
import { connectByPipe } from '../../lib/children/parent.ts'
import {
  type AgentEnd,
  type Appended,
  type Findings,
  type NewBatch,
  type NewResult,
  NO_FINDINGS,
  type ProcessEnd,
  type Report,
  type StateSource,
  type View,
} from '../shared/protocol.ts'
import { repairBuiltIns } from './built-ins.ts'
import { takeCallCounts } from './call-counts.ts'
import { OwnBatches } from './freshness.ts'
import type { MachineRoutes } from './machine-state.ts'
import { output } from './output.ts'
import { agentClock } from './real-clocks.ts'

const REPORT_MS = 500
/**
 * How often new `console` lines and errors are sent. They cannot be sent as they are written: the time limit could interrupt
 * that write, and break the channel.
 */
const NEWS_MS = 50

export class AgentLink {
  /** The view that came with the agent's last message. */
  view!: View
  /** Each report includes this summary of the timers. */
  timers: Report['timers']
  readonly call: Channel<AgentEnd, ProcessEnd>['call']
  readonly tell: Channel<AgentEnd, ProcessEnd>['tell']
  readonly source: StateSource = {
    readSnapshot: () => this.call('readSnapshot'),
    readPart: (snapshot, part) => this.call('readPart', snapshot, part),
    readBatches: after => this.call('readBatches', after),
  }
  readonly ownBatches: OwnBatches = new OwnBatches()
  #isPublic = false
  #publicCommands: readonly string[] = []
  /** Each report includes these. */
  readonly findings: Findings = { ...NO_FINDINGS }
  #state: Report['state'] = 'starting'
  /** The calls of `longOperation` that are under way. */
  readonly #works = new Set<{ readonly part: string }>()

  constructor(offers: ProcessEnd) {
    const channel = connectByPipe<AgentEnd, ProcessEnd>({
      offers,
      onError: error => this.end(error),
      preface: repairBuiltIns,
      onPreface: (view: View) => {
        repairBuiltIns()
        this.view = view
        agentClock.adopt(view.clock)
      },
    })
    this.call = channel.call
    this.tell = channel.tell.bind(channel)
    setInterval(() => this.report(takeCallCounts()), REPORT_MS)
    setInterval(() => output.hasNews && this.report(), NEWS_MS)
  }

  async append(batch: NewBatch): Promise<Appended> {
    const appended = await this.call('append', batch)
    if (typeof appended === 'number') this.ownBatches.noteStored(batch.after)
    return appended
  }

  push(results: readonly NewResult[]): Promise<number> {
    return this.call('push', results)
  }

  enter(state: Report['state'], routes?: MachineRoutes): void {
    if (routes) {
      const { public: names = [], assets, operations } = routes
      this.#isPublic = Boolean(names.length || assets)
      this.#publicCommands = names.filter(name => operations?.get(name)?.kind === 'command')
    }
    if (state === this.#state) return
    this.#state = state
    this.report()
  }

  report(calls: Report['calls'] = []): void {
    this.tell('report', {
      state: this.#state,
      isPublic: this.#isPublic,
      publicCommands: this.#publicCommands,
      findings: this.findings,
      timers: this.timers,
      calls,
      ...output.take(),
    })
  }

  /** Runs what has no time limit of its own. The agent waits longer for it, and blames no request if it ends the process. */
  async longOperation<Result>(
    part: string,
    act: () => Result | Promise<Result>,
    limitMs?: number,
  ): Promise<Result> {
    const work = { part }
    this.#works.add(work)
    await this.call('working', part, limitMs)
    output.work = part
    try {
      return await act()
    } finally {
      this.#works.delete(work)
      output.work = [...this.#works].at(-1)?.part ?? null
      if (output.hasNews) this.report()
      this.tell('working', output.work)
    }
  }

  /** Reports the error and exits, because this process cannot go on. The agent starts another one. */
  end(error: unknown): void {
    if (!output.hasErrors) output.addError('process', error)
    void this.call('report', {
      state: this.#state,
      findings: this.findings,
      ...output.take(),
    }).finally(() => process.exit(1))
  }
}
