/**
 * A thread for work whose duration a caller can choose. In the site manager's own thread it would hold up bans and
 * health checks. main/job-worker.ts lists the jobs. They run one at a time, and the thread ends when it has been idle for a while.
 */
import { once } from 'node:events'
import { parentPort, type Worker } from 'node:worker_threads'
import { messageOf } from '../pure/error-message.ts'
import { oneAtATime } from './one-at-a-time.ts'
import { startWorkerThread } from './worker-files.ts'

const JOB_MS = 30_000
const IDLE_MS = 10_000

/** Its arguments and its result must survive `structuredClone`. */
type Job = (...args: never[]) => unknown

type Outcome = { readonly result: unknown } | { readonly error: string }

const inOrder = oneAtATime()
let thread: Worker | null = null
let idleTimer: NodeJS.Timeout | undefined

/** @param name of the job in main/job-worker.ts @throws Error with the job's message, or if the job takes too long */
export function inJobThread<Own extends Job>(
  name: string,
  ...args: Parameters<Own>
): Promise<Awaited<ReturnType<Own>>> {
  return inOrder(async () => {
    const outcome = await outcomeOf(name, args)
    if ('error' in outcome) throw new Error(outcome.error)
    return outcome.result
  }) as Promise<Awaited<ReturnType<Own>>>
}

async function outcomeOf(name: string, args: readonly unknown[]): Promise<Outcome> {
  clearTimeout(idleTimer)
  thread ??= startWorkerThread('main/job-worker', null)
  const signal = AbortSignal.timeout(JOB_MS)
  try {
    thread.postMessage([name, args])
    const [outcome] = await once(thread, 'message', { signal })
    thread.unref()
    idleTimer = setTimeout(endThread, IDLE_MS).unref()
    return outcome
  } catch (error) {
    endThread()
    if (signal.aborted) return { error: `checking it takes more than ${JOB_MS / 1000} s` }
    throw error
  }
}

function endThread(): void {
  void thread?.terminate()
  thread = null
}

/** For the thread. It loads each job at its first use. */
export function serveJobs(jobs: Readonly<Record<string, () => Promise<Job>>>): void {
  parentPort?.on('message', async ([name, args]: [string, never[]]) => {
    try {
      const job = await jobs[name]?.()
      parentPort?.postMessage({ result: await job?.(...args) })
    } catch (error) {
      parentPort?.postMessage({ error: messageOf(error) })
    }
  })
}
