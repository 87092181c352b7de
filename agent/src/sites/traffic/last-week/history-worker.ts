/**
 * The worker thread that owns the SQLite file of the traffic history, so that neither a slow disk
 * nor a long query blocks the agent. history.ts starts the thread and sends it calls. Each call
 * runs one method of `RecoveringStore`.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { RecoveringStore } from './store.ts'

export type Method = 'position' | 'add' | 'commit' | 'read' | 'close'
export type Call = readonly [method: Method, argument: unknown]
/**
 * A message to the main thread. The worker answers each call with a result or an error, in the
 * order of the calls. A warning may be sent at any time, and answers no call.
 */
export type Message =
  { readonly result: unknown } | { readonly error: string } | { readonly warning: string }

const send = (message: Message): void => parentPort?.postMessage(message)
const keeper = new RecoveringStore(workerData as string | null, warning => send({ warning }))

parentPort?.on('message', ([method, argument]: Call) => {
  try {
    send({ result: keeper[method](argument as never) })
  } catch (error) {
    send({ error: messageOf(error) })
  }
  if (method === 'close') parentPort?.close()
})
