/**
 * The entry point of the child process that does the storage work of scheduled backups. It runs the
 * task that each message from `uploader.ts` names, and replies with the result or the error.
 */
import { messageWithAdvice, TASKS } from './tasks.ts'
import type { TaskCall, TaskReply } from './uploader.ts'

process.on('message', async ({ id, name, args }: TaskCall) => {
  const task = TASKS[name] as (...args: readonly unknown[]) => Promise<unknown>
  const answer: TaskReply = await task(...args).then(
    result => ({ id, result }),
    error => ({ id, problem: messageWithAdvice(error) }),
  )
  process.send?.(answer)
})
// The process ends with the agent. It kills itself, because `process.exit` would wait for threads
// that hang in a file system.
process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'))

// The reply with the id 0 tells the agent that this process is ready.
process.send?.({ id: 0 } satisfies TaskReply)
