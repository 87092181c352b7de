/** Bounds the traffic logs while no agent reads them: see agent/src/sites/traffic/collect/collector.ts. */

interface Stats {
  readonly size: number
  readonly mode: number
  readonly nlink: number
  readonly mtimeMs: number
}

/** The build imports njs's module under this name. */
declare const njsFs: {
  statSync(path: string): Stats
  readdirSync(path: string): string[]
  readFileSync(path: string, encoding: 'utf8'): string
  writeFileSync(path: string, text: string): void
}

/** A busy nginx writes to its log twice a second. If the log is older, nginx may be writing to a deleted file instead. */
const WRITTEN_MS = 15000
/** A regular file with `TRAFFIC_MODES.log`. */
const LOG_MODE = 0o100660
const O_APPEND = 0o2000
/** A worker with more open files looks at them only in some of the calls. */
const OPEN_FILES_MAX = 256

/** Empties each log that is too large. Its new first line tells the agent up to when requests are missing. */
function bound(r: NginxHTTPRequest): string {
  const words = (r.variables.rn_td as string).split(' ')
  const bytesMax = Number(words[0])
  const logs = [`${words[1]}/0.log`, `${words[1]}/1.log`]
  try {
    const mayBeDeleted = (statsOf(logs[0] as string)?.mtimeMs ?? 0) < Date.now() - WRITTEN_MS
    logs.concat(mayBeDeleted ? deletedLogs() : []).forEach(log => {
      if ((statsOf(log)?.size ?? 0) > bytesMax) njsFs.writeFileSync(log, `#${Date.now()}\n`)
    })
  } catch (error) {
    r.error(`raft-nginx: cannot limit the size of the logs in ${words[1]}: ${error}`)
  }
  return ''
}

/** nginx goes on writing to a log that somebody has deleted. Only this worker's descriptor still leads to it. */
function deletedLogs(): string[] {
  const descriptors = njsFs.readdirSync('/proc/self/fd')
  if (Date.now() % Math.ceil(descriptors.length / OPEN_FILES_MAX) !== 0) return []
  return descriptors.filter(isDeletedLog).map(descriptor => `/proc/self/fd/${descriptor}`)
}

/** nginx opens nothing but logs for appending. An old njs cannot read the name of a deleted file. */
function isDeletedLog(descriptor: string): boolean {
  const stats = statsOf(`/proc/self/fd/${descriptor}`)
  if (stats === null || stats.nlink !== 0 || stats.mode !== LOG_MODE) return false
  const flags = /flags:\s*(\d+)/.exec(njsFs.readFileSync(`/proc/self/fdinfo/${descriptor}`, 'utf8'))
  return (Number.parseInt(flags?.[1] ?? '0', 8) & O_APPEND) !== 0
}

function statsOf(path: string): Stats | null {
  try {
    return njsFs.statSync(path)
  } catch {
    return null
  }
}

export default { bound }
