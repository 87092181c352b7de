/**
 * A user's engine runs in the agent's process. This file keeps its errors from ending it, also those that no
 * caller can catch: a promise that nobody awaits, or an error in a timer.
 *
 * Such an error is the user's if it comes from asynchronous work that began inside `runAsUser`. Any other uncaught error still
 * ends the process. What must never happen: the agent's own work counts as the user's, so that the node goes on after a failed
 * assertion. So the agent leaves the user's context with `runAsAgent` whenever the user's code calls it.
 */
import { AsyncLocalStorage } from 'node:async_hooks'

/** Whose work is running. Promises, timers and sockets inherit it from the code that creates them. */
interface Context {
  isUsers: boolean
}

const AGENT: Context = { isUsers: false }
const CALLED_BY_AGENT: Context = { isUsers: true }

/** Null with a built-in engine, because tracking makes every promise of the process slower. */
let contexts: AsyncLocalStorage<Context> | null = null

function runIn<Result>(context: Context, act: () => Result): Result {
  return contexts === null ? act() : contexts.run(context, act)
}

export function runAsUser<Result>(act: () => Result): Result {
  return runIn(CALLED_BY_AGENT, act)
}

export function runAsAgent<Result>(act: () => Result): Result {
  return runIn(AGENT, act)
}

/**
 * Timers and connections that an engine creates while it loads may call the listeners of its routes later, so they count as the
 * user's work. Not so if the engine has files of its own: they may belong to its storage.
 */
export async function loadAsUser<Engine extends object>(
  load: () => Promise<Engine>,
): Promise<Engine> {
  const context: Context = { isUsers: false }
  const engine = await runIn(context, load)
  context.isUsers = !('storage' in engine)
  return engine
}

interface UncaughtErrors {
  onUsers(error: unknown): void
  /** Must end the process. Not called if the user's engine has a handler of its own. */
  onAgents(error: unknown): void
}

/** Call it once, before the engine is loaded. */
export function containUserCode({ onUsers, onAgents }: UncaughtErrors): void {
  contexts = new AsyncLocalStorage()
  // Node passes unhandled rejections here too, in the context of their promise.
  process.on('uncaughtException', error => {
    if (contexts?.getStore()?.isUsers) runAsAgent(() => onUsers(error))
    else if (process.listenerCount('uncaughtException') === 1) onAgents(error)
  })
  keepContextOfMicrotasks()
  refuseToEndProcess()
}

/** Node leaves the context of a microtask before it reports the error. A promise keeps its context. */
function keepContextOfMicrotasks(): void {
  const queue = globalThis.queueMicrotask
  globalThis.queueMicrotask = task => {
    if (contexts?.getStore()?.isUsers) void Promise.resolve().then(task)
    else queue(task)
  }
}

/** Some libraries end the process after an error. Inside `runAsUser` they get an exception instead. */
function refuseToEndProcess(): void {
  const { exit, abort, kill } = process
  const refuse = (call: string): void => {
    if (contexts?.getStore() !== CALLED_BY_AGENT) return
    throw new Error(`a state machine must not end the agent by ${call}`)
  }
  process.exit = (...code) => {
    refuse('process.exit()')
    return exit.apply(process, code)
  }
  process.abort = () => {
    refuse('process.abort()')
    return abort.call(process)
  }
  process.kill = (pid, signal) => {
    // Signal 0 only asks whether the process exists.
    if (pid === process.pid && signal !== 0) refuse('process.kill()')
    return kill.call(process, pid, signal)
  }
}
