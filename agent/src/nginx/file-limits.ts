/** The limits of open files that nginx's processes have. */
import { readFileSync } from 'node:fs'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'

const CAP_SYS_RESOURCE = 1n << 24n

/** The most that a process can give its children with `worker_rlimit_nofile`. Infinite if there is no such process. */
export function openFilesMaxOf(pid: number | null): number {
  const [, capabilities = '0'] = /^CapEff:\s*(\w+)/m.exec(processFile(pid, 'status')) ?? []
  const mayExceed = (BigInt(`0x${capabilities}`) & CAP_SYS_RESOURCE) !== 0n
  return mayExceed ? Infinity : (fileLimitsOf(pid)[1] ?? Infinity)
}

/** The soft limit and the hard limit. */
export function fileLimitsOf(pid: number | null): number[] {
  const found = /^Max open files +(\d+) +(\d+)/m.exec(processFile(pid, 'limits'))
  return found?.slice(1).map(Number) ?? []
}

function processFile(pid: number | null, name: string): string {
  return parsedOrNull(() => readFileSync(`/proc/${pid}/${name}`, 'utf8')) ?? ''
}
