/** The log into which nginx writes a line for each request. sites/traffic/collect/collector.ts has the overview. */
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'

/** nginx holds a line back for at most this long. */
export const FLUSH_MS = 500

/**
 * nginx's master opens the logs and follows links, so only its user may write to their directory. The workers and the agent
 * empty them, and share a group.
 */
export const TRAFFIC_MODES = { directory: 0o750, log: 0o660, lines: 0o640 } as const

/** The log that nginx writes, and its name after a rotation. */
export function trafficLogs(directory: string): [current: string, rotated: string] {
  return [join(directory, '0.log'), join(directory, '1.log')]
}

/**
 * The file with the `access_log` line. It lies beside the logs and is included only if it is there, since nginx would not
 * start with that line and without its directory.
 */
export const TRAFFIC_LINES = 'count-traffic.conf'

export interface TrafficFile {
  readonly path: string
  readonly mode: number
  /** one line; empty for a log */
  readonly text: string
}

/** In the order in which to create them. */
export function trafficFiles(directory: string): TrafficFile[] {
  const logs = trafficLogs(directory)
  // Reading $rn_t0 checks the log's size. It is never empty.
  const line = `access_log ${logs[0]} raft_traffic buffer=128k flush=${FLUSH_MS}ms if=$rn_t0;`
  return [
    ...logs.map(path => ({ path, mode: TRAFFIC_MODES.log, text: '' })),
    { path: join(directory, TRAFFIC_LINES), mode: TRAFFIC_MODES.lines, text: line },
  ]
}

/**
 * Creates what is missing, and corrects a log that nginx has created: only its master could empty that.
 * @param group that of nginx's workers and the agent; null: the files keep theirs
 * @returns whether a file was missing
 */
export function mendTrafficFiles(directory: string, group: number | null): boolean {
  const settle = (path: string, mode: number): void => {
    const { gid, mode: present } = statSync(path)
    if (group !== null && gid !== group) chownSync(path, -1, group)
    if ((present & 0o777) !== mode) chmodSync(path, mode)
  }
  if (mkdirSync(directory, { recursive: true })) settle(directory, TRAFFIC_MODES.directory)
  let wasMissing = false
  for (const { path, mode, text } of trafficFiles(directory)) {
    const isMissing = !existsSync(path)
    if (isMissing || (text !== '' && readFileSync(path, 'utf8').trim() !== text))
      writeFileSync(path, text, { mode, flag: text === '' ? 'a' : 'w' })
    settle(path, mode)
    wasMissing ||= isMissing
  }
  return wasMissing
}

/** For `mendTrafficFiles`. @param socket the agent's. Its directory has that group. */
export function trafficGroupOf(socket: string): number | null {
  if (process.getuid?.() !== 0) return null
  return statSync(dirname(socket), { throwIfNoEntry: false })?.gid ?? null
}
