/**
 * The entry point of the child process that does the storage work of scheduled backups. It runs the
 * task that each message from `uploader.ts` names, and replies with the result or the error.
 */
import { connectToAgent } from '../../lib/children/parent.ts'
import { messageWithAdvice, TASKS } from './tasks.ts'
import type { UploaderCalls } from './uploader.ts'

connectToAgent<object, UploaderCalls>({
  offers: {
    ready() {},
    run(name, args) {
      const task = TASKS[name] as (...args: readonly unknown[]) => Promise<unknown>
      return task(...args).catch(error => {
        throw new Error(messageWithAdvice(error))
      })
    },
  },
  onError: () => process.exit(1),
})
