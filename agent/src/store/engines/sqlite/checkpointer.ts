import { once } from 'node:events'
import type { Worker } from 'node:worker_threads'
import { isSavingMemory } from '../../../lib/os/heap-growth.ts'
import { startWorkerThread } from '../../../lib/os/worker-files.ts'
import {
  type CheckpointAnswer,
  type CheckpointOptions,
  type CheckpointRequest,
  type CheckpointResult,
  CheckpointSteps,
} from './checkpoint-steps.ts'
import { isDiskFull } from './error-codes.ts'

const WORKER = 'engines/sqlite/checkpoint-worker'
const BUSY_MS = 200
/** More than a WAL usually reaches: writes would wait while it is truncated. */
const WAL_KEPT_BYTES = 128 * 1024 * 1024

/**
 * Runs the checkpoints of one database in a worker thread, which the first request starts; see
 * `isSavingMemory` for the exception. One call at a time.
 *
 * After any error except a full disk, every further call fails with that error: pages may be clean
 * in the page cache but missing on disk, and a second fsync would report success (rule C6 of
 * agent/docs/internals/storage-rules.md).
 */
export class Checkpointer {
  readonly #file: string
  #runner: Worker | CheckpointSteps | null = null
  /** the error after which the file cannot be trusted */
  #failure: Error | null = null

  constructor(file: string) {
    this.#file = file
  }

  /** Limits `copyToDatabase` to what is committed now, until the next call or `restartWal`. */
  async pin(): Promise<void> {
    await this.#send('pin')
  }

  /** Moves most of the WAL into the database, while commits and reads go on. */
  async copyToDatabase(): Promise<void> {
    await this.#send('copy')
  }

  /**
   * Moves the rest and lets the WAL start over. Nobody may commit meanwhile.
   * @returns `complete: false` if a reader of another process prevented it; the next call tries
   *   again
   */
  restartWal(): Promise<CheckpointResult> {
    return this.#send('restart')
  }

  /** If no other connection is open, this makes SQLite's own last checkpoint run, in the thread. */
  async close(): Promise<void> {
    const runner = this.#runner
    if (runner === null) return
    try {
      if (this.#failure === null) await this.#send('close')
    } finally {
      this.#runner = null
      if (!(runner instanceof CheckpointSteps)) await runner.terminate()
    }
  }

  async #send(request: CheckpointRequest): Promise<CheckpointResult> {
    if (this.#failure !== null) throw this.#failure
    const options: CheckpointOptions = {
      file: this.#file,
      busyMs: BUSY_MS,
      walKeptBytes: WAL_KEPT_BYTES,
    }
    this.#runner ??= isSavingMemory()
      ? new CheckpointSteps(options)
      : startWorkerThread(WORKER, options)
    const runner = this.#runner
    const answer =
      runner instanceof CheckpointSteps ? runner.answerTo(request) : await exchange(runner, request)
    if (answer.kind === 'done') return answer
    const isFull = isDiskFull(answer)
    const problem = isFull ? 'the disk is full' : answer.message
    const error = new Error(`${this.#file}: checkpoint step "${request}" failed: ${problem}`)
    if (!isFull) this.#failure = error
    throw error
  }
}

/** Sends a request and waits for its response. An idle thread does not keep the process alive. */
async function exchange(worker: Worker, request: CheckpointRequest): Promise<CheckpointAnswer> {
  worker.ref()
  try {
    const answered = once(worker, 'message')
    worker.postMessage(request)
    const [answer] = (await answered) as [CheckpointAnswer]
    return answer
  } catch (cause) {
    return { kind: 'failed', code: 'THREAD', message: String(cause) }
  } finally {
    worker.unref()
  }
}
