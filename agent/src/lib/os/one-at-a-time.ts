/** A queue: each task starts when all earlier ones have ended, whether they failed or not. */
export function oneAtATime(): <Result>(task: () => Promise<Result>) => Promise<Result> {
  let last: Promise<unknown> = Promise.resolve()
  return task => {
    const result = last.then(task)
    last = result.catch(() => {})
    return result
  }
}

/** For a task on a timer: returns a function that starts the task, unless it is still running. The task must not reject. */
export function withoutOverlap(task: () => Promise<unknown>): () => void {
  let isRunning = false
  return () => {
    if (isRunning) return
    isRunning = true
    void task().finally(() => {
      isRunning = false
    })
  }
}
