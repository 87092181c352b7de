/** Calls the functions of a file that runs in a process of its own. */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'

type Functions = Record<string, (argument: never) => unknown>
type Reply = { readonly result?: unknown; readonly error?: string }

/** The same clock in all processes of this host, ms. */
export function hostTime(): number {
  return Number(process.hrtime.bigint() / 1000n) / 1000
}

/** In that process, which ends with its parent. */
export function offer(functions: Functions): void {
  process.on('disconnect', () => process.exit())
  process.on('message', async ([name, argument]: [string, never]) => {
    try {
      process.send?.({ result: await functions[name]?.(argument) })
    } catch (error) {
      process.send?.({ error: messageOf(error) })
    }
  })
}

export class Remote<Offered extends Functions> {
  readonly #child: ChildProcess
  readonly #ended = new AbortController()

  constructor(module: URL) {
    const execArgv = [...process.execArgv, '--min-semi-space-size=16']
    // Linux divides CPU time among sessions (autogroups). `detached` gives this process its own, as each agent has.
    this.#child = fork(fileURLToPath(module), { detached: true, execArgv })
    this.#child.once('exit', () => this.#ended.abort(new Error(`${module} has ended`)))
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** One call at a time. */
  async call<Name extends keyof Offered & string>(
    name: Name,
    ...argument: Parameters<Offered[Name]>
  ): Promise<Awaited<ReturnType<Offered[Name]>>> {
    const replied = once(this.#child, 'message', { signal: this.#ended.signal })
    this.#child.send([name, ...argument])
    const [{ result, error }] = (await replied) as [Reply]
    if (error !== undefined) throw new Error(error)
    return result as Awaited<ReturnType<Offered[Name]>>
  }

  async kill(): Promise<void> {
    if (this.#ended.signal.aborted) return
    const exited = once(this.#child, 'exit')
    this.#child.kill('SIGKILL')
    await exited
  }
}
