/**
 * Runs the storage operations of scheduled backups (`tasks.ts`) in a child process. Inside the
 * agent, a network file system that hangs would block the threads that write the Raft log, and
 * encryption would delay requests. A child process can also be killed after a timeout.
 */

import { Child } from '../../lib/children/child.ts'
import { SystemClock } from '../../lib/os/clock.ts'
import { NETWORK_VARIABLES } from '../../lib/os/network-variables.ts'
import type { TASKS } from './tasks.ts'

type Tasks = typeof TASKS

/** What uploader-child.ts offers. */
export interface UploaderCalls {
  ready(): void
  run(name: keyof Tasks, args: readonly unknown[]): Promise<unknown>
}

type UploaderChild = Child<UploaderCalls, object>

export interface Uploader {
  /**
   * Runs a task. After `timeoutMs` the process is killed, so all running tasks fail.
   * @throws Error for the operator
   */
  run<Name extends keyof Tasks>(
    name: Name,
    timeoutMs: number,
    ...args: Parameters<Tasks[Name]>
  ): Promise<Awaited<ReturnType<Tasks[Name]>>>
  /** Ends the running tasks, and refuses further ones. */
  close(): void
}

/** The nice value of a child process whose work is not urgent. */
const NICE = 10
const START_MS = 120_000
const CLOSED = 'this node no longer makes the backups'
/**
 * A child process that hangs in a network file system may survive SIGKILL. `lingering` counts the
 * killed processes that have not exited yet. At this limit, no further process is started.
 */
const LINGERING_MAX = 4
let lingering = 0

export class UploaderProcess implements Uploader {
  readonly #isUrgent: boolean
  #child: UploaderChild | null = null
  #started: Promise<unknown> | null = null
  #isClosed = false

  /** @param isUrgent if false, the process runs at a lower priority than nginx and the agent */
  constructor(isUrgent: boolean) {
    this.#isUrgent = isUrgent
  }

  run: Uploader['run'] = async (name, timeoutMs, ...args) => {
    if (this.#isClosed) throw new Error(CLOSED)
    if (this.#child === null) {
      this.#child = this.#start()
      const ready = this.#child.channel.call('ready')
      this.#started = this.#within(ready, START_MS, 'the upload process does not start')
    }
    const { channel } = this.#child
    // On a busy host the child process takes seconds to start. The task's timeout begins only
    // afterwards, so that a slow start is not reported as a slow storage.
    await this.#started

    const timeoutMessage = `the storage has not responded in ${Math.round(timeoutMs / 1000)} s`
    return (await this.#within(channel.call('run', name, args), timeoutMs, timeoutMessage)) as never
  }

  close(): void {
    this.#isClosed = true
    this.#kill(CLOSED)
  }

  #within(call: Promise<unknown>, timeoutMs: number, timeoutMessage: string): Promise<unknown> {
    const timer = setTimeout(() => this.#kill(timeoutMessage), timeoutMs)
    return call.finally(() => clearTimeout(timer))
  }

  #start(): UploaderChild {
    if (lingering >= LINGERING_MAX)
      throw new Error('the file system of the backup destination does not respond: check its mount')
    const child: UploaderChild = new Child({
      entry: 'features/backup/schedule/uploader-child',
      clock: new SystemClock(),
      isBare: true,
      // The child gets only the environment variables for proxies and trusted CAs.
      env: Object.fromEntries(NETWORK_VARIABLES.map(name => [name, process.env[name]])),
      nice: this.#isUrgent ? undefined : NICE,
      offers: {},
      awayError: why => new Error(`the upload process has ended, because ${why}`),
      onEnd: () => {
        if (child === this.#child) this.#child = null
        else lingering--
      },
    })
    return child
  }

  /** Kills the child process, and rejects all waiting calls with `problem`. */
  #kill(problem: string): void {
    if (this.#child === null) return
    this.#child.channel.close(new Error(problem))
    this.#child.kill(problem)
    this.#child = null
    lingering++
  }
}
