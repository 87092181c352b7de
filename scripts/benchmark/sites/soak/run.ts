/** What the parts of the soak share: its end, and what they count. */

import { setTimeout as sleep } from 'node:timers/promises'

/** What must not happen, as the table names it. */
export const FAULTS = {
  late: 'bans or removals that were not active within 10 s',
  lapsed: 'responses that a ban should have refused',
  returned: 'responses refused by a ban that had been removed',
  cut: 'WebSockets and downloads that were cut',
  lost: "lost requests, apart from nginx's race on idle connections",
} as const

export type Fault = keyof typeof FAULTS

const DETAILS_MAX = 20

export class Run {
  readonly beganMs = performance.now()
  readonly faults: Record<Fault, number> = { late: 0, lapsed: 0, returned: 0, cut: 0, lost: 0 }
  /** of the first faults */
  readonly details: string[] = []
  readonly lengthMs: number
  #isAborted = false

  constructor(lengthMs: number) {
    this.lengthMs = lengthMs
  }

  get ms(): number {
    return performance.now() - this.beganMs
  }

  get isOver(): boolean {
    return this.#isAborted || this.ms >= this.lengthMs
  }

  abort(): void {
    this.#isAborted = true
  }

  note(fault: Fault, detail: string): void {
    this.faults[fault]++
    if (this.details.length >= DETAILS_MAX) return
    this.details.push(`${new Date().toISOString()} ${fault}: ${detail}`)
    console.error(this.details.at(-1))
  }

  /** Does the work again and again until the end, with a pause after each time. */
  async repeat(pauseMs: number, work: (turn: number) => Promise<void> | void): Promise<void> {
    for (let turn = 0; !this.isOver; turn++) {
      await work(turn)
      await sleep(pauseMs)
    }
  }
}
