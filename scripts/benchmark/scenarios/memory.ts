import { readFileSync } from 'node:fs'
import { codeOf } from '../../../agent/src/os/files.ts'

export interface Memory {
  /** resident set size, MiB */
  readonly rss: number
  /** proportional set size: shared pages are divided among their processes, MiB */
  readonly pss: number
}

/** @throws Error if the process does not exist or belongs to another user */
export function memoryOf(pid: number): Memory {
  return parseRollup(readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8'))
}

/** The PSS of these processes together, MiB. Those that have exited, such as nginx's cache loader, do not count. */
export function totalPssOf(pids: readonly number[]): number {
  let sum = 0
  for (const pid of pids) {
    try {
      sum += memoryOf(pid).pss
    } catch (error) {
      if (codeOf(error) !== 'ENOENT' && codeOf(error) !== 'ESRCH') throw error
    }
  }
  return sum
}

/** Parses /proc/PID/smaps_rollup, see proc_pid_smaps(5). */
export function parseRollup(text: string): Memory {
  const mebibytes = (name: string) =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(text)?.[1] ?? Number.NaN) / 1024
  return { rss: mebibytes('Rss'), pss: mebibytes('Pss') }
}
