/** The read barrier of an edge: a voter runs its own, and names the index that the edge must apply before it reads. */
import type { Clock } from '../../../lib/os/clock.ts'
import { asLogIndex, type LogIndex } from '../../../raft/types.ts'
import { type Request, within } from './requests.ts'

/** Kind of request. On the wire. */
export const ASK_READ_INDEX = 'read-index'

const UNDER_WAY_MAX = 16
const ASK_MS = 3_000
const RETRY_MS = 100

type Waiter = (index: unknown) => void

/** Reads share a request, but only one that is sent after they have begun. */
export class ReadIndex {
  readonly #clock: Clock
  readonly #askVoter: (request: Request) => Promise<unknown>
  readonly #waiting: Waiter[] = []
  #underWay = 0

  constructor(clock: Clock, askVoter: (request: Request) => Promise<unknown>) {
    this.#clock = clock
    this.#askVoter = askVoter
  }

  /** Null if no voter has confirmed an index in time. */
  async get(timeoutMs: number): Promise<LogIndex | null> {
    const clock = this.#clock
    const deadline = clock.now() + timeoutMs
    for (;;) {
      const asked = new Promise(resolve => {
        if (this.#waiting.push(resolve) === 1) clock.immediate(() => this.#send())
      })
      const index = await within(clock, deadline - clock.now(), asked)
      if (typeof index === 'number') return asLogIndex(index)
      if (clock.now() + RETRY_MS >= deadline) return null
      await new Promise<void>(resume => clock.after(RETRY_MS, resume))
    }
  }

  #send(): void {
    if (this.#waiting.length === 0 || this.#underWay >= UNDER_WAY_MAX) return
    const waiters = this.#waiting.splice(0)
    this.#underWay++
    void this.#askVoter({ kind: ASK_READ_INDEX, body: null, withinMs: ASK_MS }).then(index => {
      this.#underWay--
      for (const waiter of waiters) waiter(index)
      this.#send()
    })
  }
}
