/**
 * The main thread's interface to the traffic history: this gateway's request counts of the last
 * week, which `top` shows. intake.ts adds counts, and fleet-traffic.ts reads them.
 *
 * Each call goes to a `RecoveringStore` (store.ts) in a worker thread (history-worker.ts). That
 * class owns the SQLite database and recovers from its errors. A thread costs memory, so an agent
 * that is set to save memory runs the `RecoveringStore` in the main thread instead. An agent that
 * has never counted a request has no thread and no file.
 */
import { existsSync } from 'node:fs'
import type { Worker } from 'node:worker_threads'
import { isSavingMemory } from '../../../lib/os/heap-growth.ts'
import { startWorkerThread } from '../../../lib/os/worker-files.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { Call, Message, Method } from './history-worker.ts'
import { RecoveringStore } from './store.ts'
import { type Additions, EMPTY_RESULT, type HistoryQuery, type HistoryResult } from './types.ts'

/**
 * If this many calls are waiting for the worker, further reads are refused, so that reads cannot
 * delay the writes.
 */
const CALLS_MAX = 32
/** A repeated warning is logged at most once in this time. */
const WARNING_REPEAT_MS = 600_000

/** If the worker thread fails, the waiting calls reject, and the next call starts a new thread. */
export class History {
  readonly #file: string | null
  readonly #logger: Logger
  /** The store in the main thread, if this agent saves memory. */
  #keeper: RecoveringStore | null = null
  /** Whether the file exists or counts were added. Until then, no call opens the database. */
  #isUsed: boolean
  #isClosed = false
  #worker: Worker | null = null
  /** The calls that wait for the worker, which responds in order. */
  readonly #waiters: { resolve(result: unknown): void; reject(error: Error): void }[] = []
  #warned = { message: '', at: 0 }

  /** @param file null keeps the history in memory */
  constructor(file: string | null, logger: Logger) {
    this.#file = file
    this.#logger = logger
    this.#isUsed = file !== null && existsSync(file)
  }

  /**
   * Returns how far nginx's traffic logs had been read at the last commit, or null if there was
   * none.
   */
  async position(): Promise<string | null> {
    return this.#isUsed ? this.#call('position', undefined) : null
  }

  add(additions: Additions): Promise<void> {
    this.#isUsed = true
    return this.#call('add', additions)
  }

  /**
   * Makes the added counts durable, together with the position up to which nginx's logs have been
   * read.
   * @param now Unix seconds
   */
  async commit(position: string | null, now: number): Promise<void> {
    if (this.#isUsed) await this.#call('commit', { position, now })
  }

  /** Returns the traffic counts that the query selects. */
  async read(query: HistoryQuery): Promise<HistoryResult> {
    if (this.#waiters.length >= CALLS_MAX)
      throw new Error('too many queries are waiting for the traffic history; try again')
    return this.#isUsed ? this.#call('read', query) : EMPTY_RESULT
  }

  async close(): Promise<void> {
    const closed = (this.#worker ?? this.#keeper) && this.#call('close', undefined)
    this.#isClosed = true
    await closed?.catch(() => {})
  }

  /** Logs a warning, unless it repeats the previous one within `WARNING_REPEAT_MS`. */
  warn(message: string): void {
    const now = performance.now()
    if (message === this.#warned.message && now - this.#warned.at < WARNING_REPEAT_MS) return
    this.#warned = { message, at: now }
    this.#logger.warn({}, message)
  }

  #call<Name extends Method>(
    method: Name,
    argument: Parameters<RecoveringStore[Name]>[0],
  ): Promise<ReturnType<RecoveringStore[Name]>> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) throw new Error('its agent is stopping')
      if (isSavingMemory()) {
        this.#keeper ??= new RecoveringStore(this.#file, warning => this.warn(warning))
        resolve(this.#keeper[method](argument as never) as ReturnType<RecoveringStore[Name]>)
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
