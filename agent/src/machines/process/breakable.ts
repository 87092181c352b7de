/** Only `vm` can end running code, and keep the thread. */
import { createContext, type RunningScriptOptions, Script } from 'node:vm'

const context = createContext({ run: null })
const script = new Script('run()')

/** @param run must not throw. @returns false if it was ended */
export function runBreakable(run: () => void, options: RunningScriptOptions): boolean {
  try {
    script.runInContext(Object.assign(context, { run }), options)
    return true
  } catch {
    return false
  } finally {
    Object.assign(context, { run: null })
  }
}
