/** The limits of open files that nginx's processes have. */
import { readOrEmpty } from '../lib/os/quiet-reads.ts'

const CAP_SYS_RESOURCE = 1n << 24n

/** The most that a process can give its children with `worker_rlimit_nofile`. Infinite if there is no such process. */
export function openFilesMaxOf(pid: number | null): number {
  const [, capabilities = '0'] = /^CapEff:\s*(\w+)/m.exec(readOrEmpty(`/proc/${pid}/status`)) ?? []
  const mayExceed = (BigInt(`0x${capabilities}`) & CAP_SYS_RESOURCE) !== 0n
  return mayExceed ? Infinity : (fileLimitsOf(pid)[1] ?? Infinity)
}

/** The soft limit and the hard limit. */
export function fileLimitsOf(pid: number | null): number[] {
  const found = /^Max open files +(\d+) +(\d+)/m.exec(readOrEmpty(`/proc/${pid}/limits`))
  return found?.slice(1).map(Number) ?? []
}
