import type { Cancel, Clock } from '../../../../src/lib/os/clock.ts'
import { Scheduler } from '../../../raft/simulation/scheduler.ts'

/** True time, in steps of a millisecond. */
export class Time {
  readonly #scheduler = new Scheduler()
  #hasRun = false

  get now(): number {
    return this.#scheduler.now
  }

  /** At the earliest in the next step. */
  after(ms: number, happen: () => void): void {
    this.#scheduler.after(Math.max(1, Math.ceil(ms)), () => {
      this.#hasRun = true
      happen()
    })
  }

  /** Runs for `ms`, or until `isDone`, which is asked ten times a second. @returns whether it is done */
  async run(ms: number, isDone: () => boolean = () => false): Promise<boolean> {
    await new Promise(resume => setImmediate(resume))
    for (const end = this.now + ms; this.now < end;) {
      if (this.now % 100 === 0 && isDone()) return true
      this.#hasRun = false
      this.#scheduler.advance()
      // Node runs the next tick when all promises of this step have settled.
      if (this.#hasRun) await new Promise(resume => process.nextTick(resume))
    }
    return isDone()
  }
}

/** The clock of one process: it begins anywhere, runs a little fast or slow, and its timers end with the process. */
export class ProcessClock implements Clock {
  isRunning = true
  /** A stopped process: its clock runs, but nothing else does. */
  pausedUntil = 0
  readonly speed: number
  readonly #time: Time
  readonly #offset: number
  #backlog: (() => void)[] = []

  constructor(time: Time, { offset, speed }: { offset: number; speed: number }) {
    this.#time = time
    this.speed = speed
    this.#offset = offset - time.now * speed
  }

  now(): number {
    return this.#offset + this.#time.now * this.speed
  }

  clusterMs(): number {
    return this.wallMs()
  }

  wallMs(): number {
    return this.now()
  }

  after(ms: number, callback: () => void): Cancel {
    let isCancelled = false
    this.#time.after(ms, () => this.deliver(() => isCancelled || callback()))
    return () => {
      isCancelled = true
    }
  }

  every(ms: number, callback: () => void): Cancel {
    const again = () => {
      cancel = this.after(ms, again)
      callback()
    }
    let cancel = this.after(ms, again)
    return () => cancel()
  }

  immediate(callback: () => void): void {
    this.after(0, callback)
  }

  /** Runs something in this process, in order. */
  deliver(happen: () => void): void {
    if (!this.isRunning) return
    if (this.#time.now >= this.pausedUntil && this.#backlog.length === 0) happen()
    else if (this.#backlog.push(happen) === 1) {
      this.#time.after(this.pausedUntil - this.#time.now, () => {
        for (const late of this.#backlog.splice(0)) this.deliver(late)
      })
    }
  }
}
