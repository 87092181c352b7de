/**
 * A child in a sandbox is three processes:
 *
 *     bwrap, which the agent has started ─► the init process of the sandbox ─► Node.js
 */
import { readFileSync } from 'node:fs'
import { constants } from 'node:os'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** Like a shell, bubblewrap reports a signal as an exit status above this. */
const SIGNAL_BASE = 128

/** See proc_tid_children(5). */
export function oldestChildOf(pid: number | undefined): number | undefined {
  const list = parsedOrNull(() => readFileSync(`/proc/${pid}/task/${pid}/children`, 'latin1'))
  return list ? Number.parseInt(list, 10) : undefined
}

export function signalOfStatus(status: number | null): NodeJS.Signals | null {
  const names = Object.keys(constants.signals) as NodeJS.Signals[]
  return names.find(name => SIGNAL_BASE + constants.signals[name] === status) ?? null
}
