/** The entry point of the uploader's process (see `uploader.ts`). */
import { problemOf, TASKS } from './tasks.ts'
import type { Answer, Call } from './uploader.ts'

process.on('message', async ({ id, name, args }: Call) => {
  const task = TASKS[name] as (...args: readonly unknown[]) => Promise<unknown>
  const answer: Answer = await task(...args).then(
    result => ({ id, result }),
    error => ({ id, problem: problemOf(error) }),
  )
  process.send?.(answer)
})
// `exit` would wait for threads that hang in a file system.
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'))
process.send?.({ id: 0 } satisfies Answer)
