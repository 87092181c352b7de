/** The history as the agent's main thread sees it. An agent that has never counted a request has no thread and no file. */
import { existsSync } from 'node:fs'
import type { Worker } from 'node:worker_threads'
import type { Logger } from '../../../lib/logger.ts'
import { isSavingMemory } from '../../../os/heap-growth.ts'
import { startWorkerThread } from '../../../os/worker-files.ts'
import type { Call, Message, Method } from './history-worker.ts'
import { Keeper } from './keeper.ts'
import { type Additions, NOTHING, type Question, type Reading } from './types.ts'

/**
 * With this many calls waiting, further queries are refused so that they cannot delay the writes.
 */
const CALLS_MAX = 32
/** The same warning is logged once in this time. */
const REPEAT_MS = 600_000

interface Waiter {
  resolve(result: unknown): void
  reject(error: Error): void
}

/** Each method rejects if the thread fails. The next call starts a new one. */
export class History {
  readonly #file: string | null
  readonly #logger: Logger
  #keeper: Keeper | null = null
  #isUsed: boolean
  #isClosed = false
  #worker: Worker | null = null
  readonly #waiters: Waiter[] = []
  #warned = { message: '', at: 0 }

  /** @param file null keeps the history in memory */
  constructor(file: string | null, logger: Logger) {
    this.#file = file
    this.#logger = logger
    this.#isUsed = file !== null && existsSync(file)
  }

  /** Returns the collector's position as of the last commit. */
  async position(): Promise<string | null> {
    return this.#isUsed ? this.#call('position', undefined) : null
  }

  add(additions: Additions): Promise<void> {
    this.#isUsed = true
    return this.#call('add', additions)
  }

  /** @param now Unix seconds */
  async commit(position: string | null, now: number): Promise<void> {
    if (this.#isUsed) await this.#call('commit', { position, now })
  }

  async read(question: Question): Promise<Reading> {
    if (this.#waiters.length >= CALLS_MAX)
      throw new Error('too many queries are waiting for the traffic history; try again')
    return this.#isUsed ? this.#call('read', question) : NOTHING
  }

  async close(): Promise<void> {
    const closed = (this.#worker ?? this.#keeper) && this.#call('close', undefined)
    this.#isClosed = true
    await closed?.catch(() => {})
  }

  warn(message: string): void {
    const at = performance.now()
    if (message === this.#warned.message && at - this.#warned.at < REPEAT_MS) return
    this.#warned = { message, at }
    this.#logger.warn({}, message)
  }

  #call<Name extends Method>(
    method: Name,
    argument: Parameters<Keeper[Name]>[0],
  ): Promise<ReturnType<Keeper[Name]>> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) throw new Error('its agent is stopping')
      if (isSavingMemory()) {
        this.#keeper ??= new Keeper(this.#file, warning => this.warn(warning))
        resolve(this.#keeper[method](argument as never) as ReturnType<Keeper[Name]>)
        return
      }
      this.#worker ??= this.#start()
      this.#worker.postMessage([method, argument] satisfies Call)
      this.#waiters.push({ resolve, reject })
    })
  }

  #start(): Worker {
    const worker = startWorkerThread('features/traffic/history/history-worker', this.#file)
    let cause = new Error('the thread that keeps the traffic history has ended')
    worker.on('message', (message: Message) => {
      if ('warning' in message) this.warn(message.warning)
      else if ('error' in message) this.#waiters.shift()?.reject(new Error(message.error))
      else this.#waiters.shift()?.resolve(message.result)
    })
    worker.on('error', (error: Error) => {
      cause = error
    })
    worker.on('exit', () => {
      this.#worker = null
      for (const { reject } of this.#waiters.splice(0)) reject(cause)
    })
    return worker
  }
}
