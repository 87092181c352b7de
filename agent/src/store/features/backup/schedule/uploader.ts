/**
 * Runs the storage operations of scheduled backups (`tasks.ts`) in a child process. Inside the
 * agent, a network file system that hangs would block the threads that write the Raft log, and
 * encryption would delay requests. A child process can also be killed after a timeout.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { setPriority } from 'node:os'
import { parsedOrNull } from '../../../../shared/lib/parsed-or-null.ts'
import { NETWORK_VARIABLES } from '../../../../shared/os/network-variables.ts'
import { nodeArguments } from '../../../../shared/os/worker-files.ts'
import type { TASKS } from './tasks.ts'

type Tasks = typeof TASKS

/** The message that asks the child process to run a task. */
export interface TaskCall {
  readonly id: number
  readonly name: keyof Tasks
  readonly args: readonly unknown[]
}

/** The child's reply to the call with the same id. `problem` is the message of its error. */
export interface TaskReply {
  readonly id: number
  readonly result?: unknown
  readonly problem?: string
}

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
/** The id of the message that the child process sends when it is ready. */
const READY_MESSAGE_ID = 0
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
  readonly #waiting = new Map<number, (answer: TaskReply) => void>()
  #child: ChildProcess | null = null
  #started: Promise<unknown> | null = null
  #lastId = READY_MESSAGE_ID
  #isClosed = false

  /** @param isUrgent if false, the process runs at a lower priority than nginx and the agent */
  constructor(isUrgent: boolean) {
    this.#isUrgent = isUrgent
  }

  run: Uploader['run'] = async (name, timeoutMs, ...args) => {
    if (this.#isClosed) throw new Error(CLOSED)
    if (this.#child === null) {
      this.#child = this.#start()
      this.#started = this.#awaitAnswer(
        READY_MESSAGE_ID,
        START_MS,
        'the upload process does not start',
      )
    }
    // On a busy host the child process takes seconds to start. The task's timeout begins only
    // afterwards, so that a slow start is not reported as a slow storage.
    await this.#started

    const id = ++this.#lastId
    this.#child?.send({ id, name, args } satisfies TaskCall)
    const timeoutMessage = `the storage has not responded in ${Math.round(timeoutMs / 1000)} s`
    return (await this.#awaitAnswer(id, timeoutMs, timeoutMessage)) as never
  }

  close(): void {
    this.#isClosed = true
    this.#kill(CLOSED)
  }

  #awaitAnswer(id: number, timeoutMs: number, timeoutMessage: string): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#kill(timeoutMessage), timeoutMs)
      this.#waiting.set(id, ({ result, problem }) => {
        clearTimeout(timer)
        this.#waiting.delete(id)
        if (problem === undefined) resolve(result)
        else reject(new Error(problem))
      })
    })
  }

  #start(): ChildProcess {
    if (lingering >= LINGERING_MAX)
      throw new Error('the file system of the backup destination does not respond: check its mount')
    const child = spawn(
      process.execPath,
      nodeArguments('features/backup/schedule/uploader-child'),
      {
        // The child gets only the environment variables for proxies and trusted CAs.
        env: Object.fromEntries(NETWORK_VARIABLES.map(name => [name, process.env[name]])),
        stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
        serialization: 'advanced',
      },
    )

    const { pid } = child
    // If lowering the priority fails, the child runs at the normal one, so the error is ignored.
    if (!this.#isUrgent && pid !== undefined) parsedOrNull(() => setPriority(pid, NICE))
    const onEnd = (why: unknown) => {
      if (child === this.#child) this.#kill(`the upload process has ended (${why})`)
    }
    child.on('message', (answer: TaskReply) => this.#waiting.get(answer.id)?.(answer))
    child.on('exit', (status, signal) => onEnd(signal ?? `exit status ${status}`))
    child.on('error', error => onEnd(error.message))
    return child
  }

  /** Kills the child process, and rejects all waiting calls with `problem`. */
  #kill(problem: string): void {
    const child = this.#child
    this.#child = null
    if (child?.kill('SIGKILL')) {
      lingering++
      child.once('exit', () => lingering--)
    }
    for (const [id, settle] of this.#waiting) settle({ id, problem })
  }
}
