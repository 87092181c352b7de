/** A control group with a limit on memory, and without swap. Needs root. */

import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'

const MOUNT = '/sys/fs/cgroup'

const FILES = {
  v1: { limit: 'memory.limit_in_bytes', swap: 'memory.swappiness', events: 'memory.oom_control' },
  v2: { limit: 'memory.max', swap: 'memory.swap.max', events: 'memory.events' },
}

export class MemoryLimit {
  /** the group of this process */
  readonly #home: string
  readonly #group: string
  readonly #files: (typeof FILES)[keyof typeof FILES]

  /** @throws Error if the group cannot be made */
  constructor(bytes: number) {
    const groups = readFileSync('/proc/self/cgroup', 'utf8')
    const v1 = /^\d+:memory:(.*)$/m.exec(groups)?.[1]
    const v2 = /^0::(.*)$/m.exec(groups)?.[1] ?? '/'
    this.#files = v1 === undefined ? FILES.v2 : FILES.v1
    this.#home = v1 === undefined ? join(MOUNT, v2) : join(MOUNT, 'memory', v1)
    // In version 2, a group that has processes cannot limit its children.
    const parent = v1 === undefined ? join(MOUNT, dirname(v2)) : this.#home
    this.#group = join(parent, `raft-nginx-bench-${process.pid}`)
    try {
      mkdirSync(this.#group)
      writeFileSync(join(this.#group, this.#files.limit), `${bytes}`)
      const swap = join(this.#group, this.#files.swap)
      if (existsSync(swap)) writeFileSync(swap, '0')
    } catch (error) {
      this.remove()
      throw new Error(`a memory limit needs root and cgroups: ${messageOf(error)}`)
    }
  }

  /** The processes that `start` starts stay in the group. This one leaves it again. */
  async around<Result>(start: () => Promise<Result>): Promise<Result> {
    writeFileSync(join(this.#group, 'cgroup.procs'), `${process.pid}`)
    try {
      return await start()
    } finally {
      writeFileSync(join(this.#home, 'cgroup.procs'), `${process.pid}`)
    }
  }

  has(pid: number): boolean {
    return readFileSync(join(this.#group, 'cgroup.procs'), 'utf8').split('\n').includes(`${pid}`)
  }

  /** Processes that the kernel has killed for lack of memory. */
  get kills(): number {
    const events = readFileSync(join(this.#group, this.#files.events), 'utf8')
    return Number(/^oom_kill (\d+)$/m.exec(events)?.[1])
  }

  /** When its processes have ended. */
  remove(): void {
    if (existsSync(this.#group)) rmdirSync(this.#group)
  }
}
