/**
 * Simulated time. Importing this file replaces the timers and the monotonic clock of this process, so it must come before the
 * product's code. Each event belongs to a *life*, and so does all that it starts. The events of a life that has ended never happen.
 */
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'

/** Node.js settles all promises and ticks between two of its immediates, also within one turn of its event loop. */
const EVENTS_PER_TURN = 64
const realImmediate = setImmediate

/** Of an agent, a state machine's process, or the world around them. */
export class Life {
  isOver = false
  readonly onEnd: Set<() => void> = new Set()

  end(): void {
    this.isOver = true
    for (const notice of this.onEnd) notice()
  }
}

/** Has what the product uses of Node's `Timeout`. */
class Timer {
  dueAt = 0
  readonly ms: number
  readonly life: Life
  readonly happen: () => void

  constructor(ms: number, life: Life, happen: () => void) {
    this.ms = ms
    this.life = life
    this.happen = happen
  }

  refresh(): this {
    time.cancel(this)
    return time.add(this)
  }

  unref(): this {
    return this
  }
}

class Time {
  now = 0
  events = 0
  /** The life of the event that is happening. */
  life: Life = new Life()
  /** The next event is last. */
  #queue: Timer[] = []

  reset(): void {
    this.now = 0
    this.events = 0
    this.life = new Life()
    this.#queue = []
  }

  /** Events of the same time keep their order. */
  after(ms: number, happen: () => void, life: Life = this.life): Timer {
    return this.add(new Timer(ms, life, happen))
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.after(ms, resolve))
  }

  add<Added extends Timer>(timer: Added): Added {
    timer.dueAt = this.now + timer.ms
    const at = this.#queue.findLastIndex(({ dueAt }) => dueAt > timer.dueAt)
    this.#queue.splice(at + 1, 0, timer)
    return timer
  }

  cancel(timer: Timer | undefined): void {
    const at = timer ? this.#queue.indexOf(timer) : -1
    if (at >= 0) this.#queue.splice(at, 1)
  }

  /** @returns false if events are left at the time `endMs`, or after so many events */
  run(endMs: number, eventsMax: number): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const isWithinLimits = (): boolean => this.now < endMs && this.events < eventsMax
      const next = (): void => {
        try {
          if (isWithinLimits()) this.#next()
        } catch (error) {
          reject(error)
        }
      }
      const turn = (): void => {
        if (this.#queue.length === 0 || !isWithinLimits()) {
          resolve(this.#queue.length === 0)
          return
        }
        for (let event = 0; event < EVENTS_PER_TURN; event++) realImmediate(next)
        realImmediate(turn)
      }
      realImmediate(turn)
    })
  }

  #next(): void {
    let timer = this.#queue.pop()
    while (timer?.life.isOver) timer = this.#queue.pop()
    if (timer === undefined) return
    this.now = timer.dueAt
    this.life = timer.life
    this.events++
    timer.happen()
  }
}

export const time: Time = new Time()

function interval(happen: () => void, ms: number): Timer {
  const timer: Timer = time.after(ms, () => {
    time.add(timer)
    happen()
  })
  return timer
}

Object.assign(globalThis, {
  setImmediate: (happen: () => void) => time.after(0, happen),
  setTimeout: (happen: () => void, ms = 1) => time.after(Math.max(1, ms), happen),
  setInterval: interval,
  clearTimeout: (timer?: Timer) => time.cancel(timer),
  clearInterval: (timer?: Timer) => time.cancel(timer),
})
Object.assign(timers, {
  setImmediate: () => time.sleep(0),
  setTimeout: (ms: number) => time.sleep(ms),
})
syncBuiltinESMExports()
performance.now = () => time.now
