/** Simulated time. Runs callbacks in the order of their tick, then of their scheduling. */
export class Scheduler {
  now = 0
  readonly #due = new Map<number, (() => void)[]>()

  /** In `ticks` ticks; 0: later in this tick. */
  after(ticks: number, happen: () => void): void {
    const time = this.now + ticks
    const jobs = this.#due.get(time)
    if (jobs === undefined) this.#due.set(time, [happen])
    else jobs.push(happen)
  }

  /** Runs everything that is due in this tick, then begins the next one. */
  advance(): void {
    const jobs = this.#due.get(this.now)
    // Includes callbacks that are added to this tick meanwhile.
    if (jobs !== undefined) for (const happen of jobs) happen()
    this.#due.delete(this.now)
    this.now++
  }
}
