import type { Scheduler } from './scheduler.ts'

interface Task {
  readonly happen: () => void
  /** a request of a client, which has a connection of its own */
  readonly isRequest: boolean
}

/** The pending work of a node. A pause delays it, a crash removes it. */
export class TaskQueue {
  /** The node is paused, like a stopped process or a migrating virtual machine. */
  paused = false
  readonly #scheduler: Scheduler
  #backlog: Task[] = []
  /** number of crashes */
  #life = 0

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /**
   * @param requestsFirst reads the connections of clients before those of peers: a request is handled
   * before messages that arrived long before it
   */
  resume(requestsFirst = false): void {
    this.paused = false
    const backlog = this.#backlog
    const life = this.#life
    this.#backlog = []
    if (requestsFirst) backlog.sort((a, b) => Number(b.isRequest) - Number(a.isRequest))
    for (const { happen } of backlog) if (life === this.#life) happen()
  }

  clear(): void {
    this.#life++
    this.paused = false
    this.#backlog = []
  }

  now(happen: () => void, isRequest = false): void {
    if (this.paused) this.#backlog.push({ happen, isRequest })
    else happen()
  }

  after(ticks: number, happen: () => void): void {
    const life = this.#life
    this.#scheduler.after(ticks, () => {
      if (life === this.#life) this.now(happen)
    })
  }
}
