import { BEAT_MS } from './beat.ts'
import type { Clock } from './clock.ts'

/** Lets a loop sleep until its time is over or `wake` is called. */
export class WakeableTimer {
  readonly #clock: Clock
  #isWoken = false
  #end: (() => void) | null = null

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Ends the current pause after its minimum. If there is none, this applies to the next pause. */
  wake(): void {
    this.#isWoken = true
    this.#end?.()
  }

  /** Waits for `minMs`, and then until `wake` is called or `maxMs` are over. A pause of one beat needs no timer of its own. */
  async pause({ minMs, maxMs }: Pause): Promise<void> {
    const clock = this.#clock
    const earliest = clock.now() + minMs
    if (!this.#isWoken && maxMs > minMs) {
      await new Promise<void>(resolve => {
        const cancel = maxMs === BEAT_MS ? clock.every(maxMs, resolve) : clock.after(maxMs, resolve)
        this.#end = () => {
          cancel()
          resolve()
        }
      })
      this.#end?.()
      this.#end = null
    }
    const leftMs = Math.ceil(earliest - clock.now())
    if (leftMs > 0) await new Promise<void>(resolve => clock.after(leftMs, resolve))
    this.#isWoken = false
  }
}

export interface Pause {
  readonly minMs: number
  readonly maxMs: number
}
