/**
 * Begins to measure some work. On a busy host, its duration includes the time of other processes.
 * @returns a function that cuts that duration down to the CPU time which this process has used since
 */
export function cpuTimeCap(): (ms: number) => number {
  const before = process.cpuUsage()
  return ms => {
    const { user, system } = process.cpuUsage(before)
    return Math.min(ms, (user + system) / 1000)
  }
}
