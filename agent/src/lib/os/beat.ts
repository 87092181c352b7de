/**
 * One timer for all slow periodic tasks of the process. Waking up costs an idle process more than most of these tasks,
 * so they run together.
 */
import { createHistogram } from 'node:perf_hooks'

export const BEAT_MS = 250

/** How late the process's periodic timers have fired, in microseconds. */
export const timerDelays = createHistogram()

interface Task {
  readonly beats: number
  readonly run: () => void
  readonly keepsAlive: boolean
  /** beats until it is due */
  left: number
}

const tasks = new Set<Task>()
let timer: NodeJS.Timeout | null = null

/** `setInterval` that notes its delays. @param callback gets the time since its last call */
export function timedInterval(ms: number, callback: (elapsedMs: number) => void): NodeJS.Timeout {
  let calledAt = performance.now()
  return setInterval(() => {
    const elapsedMs = performance.now() - calledAt
    calledAt += elapsedMs
    timerDelays.record(Math.max(1, Math.round((elapsedMs - ms) * 1000)))
    callback(elapsedMs)
  }, ms)
}

/**
 * Calls `run` every `ms` milliseconds. The first call may come up to one beat early.
 * @param ms a multiple of `BEAT_MS`; any other interval gets a timer of its own
 * @returns stops it
 */
export function onBeat(ms: number, run: () => void, { keepsAlive = false } = {}): () => void {
  if (ms < BEAT_MS || ms % BEAT_MS !== 0) {
    const own = timedInterval(ms, () => run())
    if (!keepsAlive) own.unref()
    return () => clearInterval(own)
  }
  const task: Task = { beats: ms / BEAT_MS, left: ms / BEAT_MS, run, keepsAlive }
  tasks.add(task)
  adjustTimer()
  return () => {
    if (tasks.delete(task)) adjustTimer()
  }
}

function adjustTimer(): void {
  timer ??= timedInterval(BEAT_MS, beat)
  if (tasks.size === 0) {
    clearInterval(timer)
    timer = null
  } else if ([...tasks].some(({ keepsAlive }) => keepsAlive)) timer.ref()
  else timer.unref()
}

function beat(elapsedMs: number): void {
  const beats = Math.max(1, Math.floor(elapsedMs / BEAT_MS))
  // A task that is added by another waits for the next beat.
  for (const task of [...tasks]) {
    task.left -= beats
    if (task.left > 0 || !tasks.has(task)) continue
    task.left = task.beats
    task.run()
  }
}
