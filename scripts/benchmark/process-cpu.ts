import { readFileSync } from 'node:fs'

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
 * Share of the host's CPU that other processes used, 0 to 1. `ownUs` is the CPU time of servers and
 * load generator.
 */
export function othersShare(before: CpuReading, after: CpuReading, ownUs: number): number {
  const busyUs = after.machine.busyUs - before.machine.busyUs
  const allUs = after.machine.allUs - before.machine.allUs
  return allUs > 0 ? Math.max(0, (busyUs - ownUs) / allUs) : 0
}

/** CPU time of all children of this process that have exited. */
export function childrenUs(): number {
  return (processTicks(process.pid, CHILDREN_FIELD) ?? 0) * TICK_US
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
