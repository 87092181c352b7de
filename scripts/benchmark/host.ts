/** What the host is, and what its processes use of CPU and memory. */

import { spawnSync } from 'node:child_process'
import {
  closeSync,
  existsSync,
  fdatasyncSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeSync,
} from 'node:fs'
import { cpus, release, totalmem } from 'node:os'
import { join } from 'node:path'
import { codeOf } from '../../agent/src/lib/os/files.ts'
import { VERSION } from '../../agent/src/lib/os/package-files.ts'
import { ROOT } from '../lib/layout.ts'
import { childrenOf, withDescendants } from '../lib/processes.ts'
import { median } from './figures.ts'
import type { Session } from './session.ts'

const FLUSHES = 200
const FLUSH_BYTES = 4096

export interface Machine {
  readonly cpu: string
  readonly cores: number
  readonly memoryGiB: number
  readonly kernel: string
  /** file system of the data directory */
  readonly filesystem: string
  /**
   * median of 200 appends of 4 KiB, each with an fdatasync, on an otherwise idle disk; microseconds
   */
  readonly fdatasyncUs: number
}

/** Under which conditions figures were measured. */
export interface Setup {
  readonly machine: Machine
  /** `raft-nginx` and `commit` are those of this checkout. Only JSON has the commit, because a rebase changes it. */
  readonly versions: Readonly<Record<string, string>>
  readonly peers: Session['peers']
}

/** @param nginx the program, if it takes part @param etcd its version, if it takes part */
export function describeSetup(
  { directory, peers }: Session,
  nginx: string | null = null,
  etcd?: string,
): Setup {
  const filesystem = filesystemOf(directory)
  if (filesystem === 'tmpfs' || filesystem === 'ramfs') {
    console.error(
      'Warning: the data directory is in memory, where fsync is free. The results say nothing about a real disk.',
    )
  }
  const machine = {
    cpu: cpus()[0]?.model.trim() ?? 'unknown',
    cores: cpus().length,
    memoryGiB: Math.round(totalmem() / 2 ** 30),
    kernel: release(),
    filesystem,
    fdatasyncUs: Math.round(
      1000 * median(appendTimesMs(directory, FLUSH_BYTES, times => times.length === FLUSHES)),
    ),
  }
  const versions = {
    'raft-nginx': VERSION,
    node: process.version,
    ...(nginx !== null && { nginx: firstLine(nginx, ['-v']).replace(/^.*nginx\//, '') }),
    commit: firstLine('git', ['-C', ROOT, 'describe', '--always', '--dirty']),
    ...(etcd !== undefined && { etcd }),
  }
  return { machine, versions, peers }
}

export function setupText({ machine, versions, peers }: Setup): string {
  const { cpu, cores, memoryGiB, kernel, filesystem, fdatasyncUs } = machine
  const { commit: _, ...shown } = versions
  const programs = Object.entries(shown).map(([name, version]) => `${name} ${version}`)
  return `${cores} × ${cpu}, ${memoryGiB} GiB, Linux ${kernel}, ${filesystem}, fdatasync of 4 KiB ${fdatasyncUs} µs
${programs.join(' · ')} · ${peers === 'tls' ? 'TLS' : 'no encryption'} between the members`
}

function firstLine(program: string, args: readonly string[]): string {
  const { stdout, stderr, status } = spawnSync(program, [...args], { encoding: 'utf8' })
  return status === 0 ? (`${stdout}${stderr}`.split('\n')[0] ?? '') : 'none'
}

function filesystemOf(directory: string): string {
  const covering = readFileSync('/proc/mounts', 'utf8')
    .split('\n')
    .map(line => line.split(' '))
    .filter(([, mount = '']) => `${directory}/`.startsWith(mount === '/' ? '/' : `${mount}/`))
    .sort(([, one = ''], [, other = '']) => other.length - one.length)
  return covering[0]?.[2] ?? 'unknown'
}

/** The times of appends to a file, each with an fdatasync. */
export function appendTimesMs(
  directory: string,
  bytes: number,
  isEnough: (timesMs: readonly number[]) => boolean,
): number[] {
  const file = join(directory, 'append-probe')
  const block = Buffer.alloc(bytes, 1)
  const descriptor = openSync(file, 'w')
  const timesMs: number[] = []
  while (!isEnough(timesMs)) {
    const beganMs = performance.now()
    writeSync(descriptor, block)
    fdatasyncSync(descriptor)
    timesMs.push(performance.now() - beganMs)
  }
  closeSync(descriptor)
  rmSync(file)
  return timesMs
}

/** USER_HZ is 100 on every Linux that Node runs on. */
const TICK_US = 10_000
/** Places of the user time in /proc/PID/stat, after the name. The system time follows it. */
const OWN_FIELD = 11
const CHILDREN_FIELD = 13

/** CPU time used up to one moment, microseconds. */
export interface CpuReading {
  /** user and system time by process id; processes that have exited are missing */
  readonly processes: ReadonlyMap<number, number>
  /** CPU time of the whole host: busy, and in all */
  readonly machine: { readonly busyUs: number; readonly allUs: number }
}

export function readCpu(pids: readonly number[]): CpuReading {
  const processes = new Map<number, number>()
  for (const pid of pids) {
    const ticks = processTicks(pid)
    if (ticks !== null) processes.set(pid, ticks * TICK_US)
  }
  return { processes, machine: machineCpu() }
}

/**
 * CPU time of the processes between two readings. Processes that exited in between, such as nginx's
 * cache loader, do not count.
 */
export function processesUs(before: CpuReading, after: CpuReading): number {
  let sum = 0
  for (const [pid, endUs] of after.processes) sum += endUs - (before.processes.get(pid) ?? endUs)
  return sum
}

/**
 * Share of the host's CPU that other processes used, 0 to 1. `oursUs` is the CPU time of servers and
 * load generator.
 */
export function othersShare(before: CpuReading, after: CpuReading, oursUs: number): number {
  const busyUs = after.machine.busyUs - before.machine.busyUs
  const allUs = after.machine.allUs - before.machine.allUs
  return allUs > 0 ? Math.max(0, (busyUs - oursUs) / allUs) : 0
}

/** CPU time of all children of this process that have exited. */
export function childrenUs(): number {
  return (processTicks(process.pid, CHILDREN_FIELD) ?? 0) * TICK_US
}

/** CPU time of one thread so far, by default of the main one. @throws Error if it has exited */
export function threadUs(pid: number, thread = `${pid}`): number {
  return Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10) / 1000
}

/** CPU time of the threads of a process so far, exact to a microsecond; 0 if it has exited. */
export function ownUs(pid: number): number {
  try {
    return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + threadUs(pid, thread), 0)
  } catch (error) {
    const hasEnded = codeOf(error) === 'ENOENT' || codeOf(error) === 'ESRCH'
    if (!hasEnded || !existsSync('/proc/self/schedstat')) throw error
    return existsSync(`/proc/${pid}`) ? ownUs(pid) : 0
  }
}

/** Like `ownUs`, with all descendants. Those that have exited count in their parent, rounded down to `TICK_US`. */
export function familyUs(pid: number): number {
  const exited = processTicks(pid, CHILDREN_FIELD)
  if (exited === null) return 0
  const livingUs = childrenOf(pid).reduce((sum, child) => sum + familyUs(child), ownUs(pid))
  // A child that was collected meanwhile would be missing.
  return exited === processTicks(pid, CHILDREN_FIELD) ? livingUs + exited * TICK_US : familyUs(pid)
}

function processTicks(pid: number, field = OWN_FIELD): number | null {
  let stat: string
  try {
    stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  } catch {
    return null
  }
  // The second field is the process name in parentheses. It may contain spaces, so fields are
  // counted from its end.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return Number(fields[field]) + Number(fields[field + 1])
}

/**
 * Fields of /proc/stat: user nice system idle iowait irq softirq steal. The later ones are included
 * in the first two.
 */
function machineCpu(): CpuReading['machine'] {
  const [line = ''] = readFileSync('/proc/stat', 'utf8').split('\n', 1)
  const ticks = line.trim().split(/ +/).slice(1, 9).map(Number)
  const all = ticks.reduce((sum, each) => sum + each, 0)
  const idle = (ticks[3] ?? 0) + (ticks[4] ?? 0)
  return { busyUs: (all - idle) * TICK_US, allUs: all * TICK_US }
}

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

/** The PSS of a process and its descendants, MiB. */
export function familyPssOf(pid: number): number {
  return totalPssOf(withDescendants(pid))
}

/** Parses /proc/PID/smaps_rollup, see proc_pid_smaps(5). */
export function parseRollup(text: string): Memory {
  const mebibytes = (name: string) =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(text)?.[1] ?? Number.NaN) / 1024
  return { rss: mebibytes('Rss'), pss: mebibytes('Pss') }
}
