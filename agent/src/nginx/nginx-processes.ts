/** What /proc says about nginx's processes, and the end of an old worker. A process that has ended has no children, files or command line. */

import { readdirSync, readlinkSync } from 'node:fs'
import { readOrEmpty } from '../lib/os/quiet-reads.ts'

export interface Worker {
  readonly pid: number
  /** still serves its clients, but accepts no new connections */
  readonly isDraining: boolean
}

/** Times in /proc count hundredths of a second, on all architectures that Node supports. */
const TICK_MS = 10
/** The most by which `bootTimeMs` plus the start of a process is too early: both are rounded to ticks. */
export const ROUNDING_MS = 2 * TICK_MS
/** Workers that have started within this time of each other are one generation. */
const SAME_START_MS = 400

export function workersOf(master: number): Worker[] {
  return childrenOf(master).flatMap(pid => {
    const commandLine = commandLineOf(pid)
    if (!commandLine.includes('nginx: worker process')) return []
    return [{ pid, isDraining: commandLine.includes('shutting down') }]
  })
}

/**
 * Whether the master that has started this one still serves too, as in a binary upgrade. Another parent, such as init, may have
 * inherited the workers of an nginx that was killed.
 */
export function isUpgrading(master: number): boolean {
  const parent = parentOf(master)
  const isMaster = commandLineOf(parent).includes('nginx: master process')
  return isMaster && workersOf(parent).some(({ isDraining }) => !isDraining)
}

/** The master blocks SIGHUP, the lowest bit of the mask, except while it waits for a signal. */
export function isBusy(master: number): boolean {
  return /^SigBlk:\s*[0-9a-f]*[13579bdf]$/m.test(readOrEmpty(`/proc/${master}/status`))
}

/** Whether the master has finished all reloads, and has started no workers but these. A new one still has the master's title. */
export function isAtRest(master: number, known: readonly Worker[]): boolean {
  const isNewWorker = (child: number) =>
    !known.some(({ pid }) => pid === child) &&
    /nginx: (?:master|worker) process/.test(commandLineOf(child))
  return !isBusy(master) && !childrenOf(master).some(isNewWorker)
}

/** Without those of its children. The master reads nothing but its configuration. 0: unknown. */
export function bytesReadBy(pid: number): number {
  return Number(/^rchar: (\d+)/m.exec(readOrEmpty(`/proc/${pid}/task/${pid}/io`))?.[1] ?? 0)
}

/** How many generations of old workers still have clients. */
export function lingeringGenerations(workers: readonly Worker[]): number {
  const starts = workers
    .flatMap(({ pid, isDraining }) => (isDraining ? (timesOf(pid)?.startedAt ?? []) : []))
    .sort((a, b) => a - b)
  const isFirst = (start: number, at: number) =>
    at === 0 || start - (starts[at - 1] ?? 0) > SAME_START_MS
  return starts.filter(isFirst).length
}

/** Bytes that are in no file and no shared zone, with its share of the pages that it has in common with other workers. */
export function memoryOf(pid: number): number {
  const rollup = readOrEmpty(`/proc/${pid}/smaps_rollup`)
  // That file needs Linux 5.3, and a right that root lacks in most containers. `status` counts common pages in full.
  const text = rollup.includes('Pss_Anon:') ? rollup : readOrEmpty(`/proc/${pid}/status`)
  const sizes = [...text.matchAll(/^(?:Pss_Anon|SwapPss|RssAnon|VmSwap):\s+(\d+) kB/gm)]
  return sizes.reduce((sum, [, kibibytes]) => sum + Number(kibibytes) * 1024, 0)
}

/** `memoryOf` the master and of its children, without old workers. */
export function servingMemoryOf(master: number): number {
  const serving = childrenOf(master).filter(pid => !commandLineOf(pid).includes('shutting down'))
  return [master, ...serving].reduce((sum, pid) => sum + memoryOf(pid), 0)
}

/**
 * Makes an old worker exit between two events, when it holds no lock. The master does not replace it.
 * @returns false if the process is not, or no longer, an old worker of this master that has started at that time
 */
export function endOldWorker(master: number, pid: number, startedAt: number): boolean {
  const isOld = commandLineOf(pid).includes('nginx: worker process is shutting down')
  if (!isOld || parentOf(pid) !== master || timesOf(pid)?.startedAt !== startedAt) return false
  try {
    return process.kill(pid, 'SIGTERM')
  } catch {
    // It has just exited.
    return false
  }
}

export function childrenOf(pid: number): number[] {
  return readOrEmpty(`/proc/${pid}/task/${pid}/children`).split(' ').filter(Boolean).map(Number)
}

export function commandLineOf(pid: number): string {
  return readOrEmpty(`/proc/${pid}/cmdline`).replaceAll('\0', ' ')
}

/** descriptor → path, without sockets. Empty if the process runs as another user. */
export function openFilesOf(pid: number): Map<string, string> {
  const files = new Map<string, string>()
  try {
    for (const fd of readdirSync(`/proc/${pid}/fd`)) {
      const path = readlinkSync(`/proc/${pid}/fd/${fd}`)
      if (!path.startsWith('socket:')) files.set(fd, path)
    }
  } catch {
    // It has closed a file meanwhile, or is not ours to look at.
  }
  return files
}

export interface ProcessTimes {
  /** ms since the host has booted */
  readonly startedAt: number
  readonly cpuMs: number
  /** of its children that have ended */
  readonly childrenCpuMs: number
}

/** Null: there is no such process. */
export function timesOf(pid: number): ProcessTimes | null {
  const field = statOf(pid)
  if (field === null) return null
  const ms = (number: number) => field(number) * TICK_MS
  return { startedAt: ms(22), cpuMs: ms(14) + ms(15), childrenCpuMs: ms(16) + ms(17) }
}

export function parentOf(pid: number): number {
  return statOf(pid)?.(4) ?? 0
}

/** The fields by their numbers in proc(5). The second is the name, which may contain spaces. */
function statOf(pid: number): ((number: number) => number) | null {
  const text = readOrEmpty(`/proc/${pid}/stat`)
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  return text === '' ? null : number => Number(fields[number - 3])
}

/** ms since the host has booted */
export function uptimeMs(): number {
  return Math.round(Number.parseFloat(readOrEmpty('/proc/uptime')) * 1000)
}

/** Unix time in ms at which the host has booted. A pause between the two readings would make it too early. */
export function bootTimeMs(): number {
  return Math.max(...[1, 2, 3].map(() => Date.now() - uptimeMs()))
}

/** Differs after each boot. */
export function bootId(): string {
  return readOrEmpty('/proc/sys/kernel/random/boot_id').trim()
}

// The limits of open files that nginx's processes have.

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
