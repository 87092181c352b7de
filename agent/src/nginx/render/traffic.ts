/** The traffic logs: their part of nginx's configuration, and their files. */

import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  statfsSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { FLUSH_MS, TRAFFIC_MODES, trafficLogs } from '../traffic-logs.ts'
import type { TrafficOptions } from './input.ts'

const LOG_BYTES_MIN = 2 ** 22
const LOG_BYTES_MAX = 2 ** 26
/** features/traffic/collect/lines.ts reads them. nginx escapes tabs and line breaks in values. */
const FIELDS =
  '$rn_tp $remote_addr $request_length $bytes_sent $request_time $upstream_header_time $upstream_response_time $server_name $status $raft_rule $rn_id $raft_pool_name $upstream_addr $upstream_status'

export function trafficValues(traffic: TrafficOptions | undefined): [string, string][] {
  const lines = (traffic ? trafficLogs(traffic.directory) : []).map(
    (file, turn) =>
      `access_log ${file} raft_traffic buffer=128k flush=${FLUSH_MS}ms if=$rn_t${turn};`,
  )
  return [
    ['traffic', traffic?.directory ?? ''],
    ['traffic_format', `'${FIELDS.replaceAll(' ', '\\t')}'`],
    ['traffic_bytes', String(traffic?.logBytesMax ?? 0)],
    [
      'traffic_logs',
      lines.join('\n') || '# Nothing is counted: rendered without traffic.directory.',
    ],
  ]
}

/** A log may take an eighth of its file system, which may be a small /run, and a 32nd of a container's memory. */
export function trafficOptions(directory: string): TrafficOptions {
  let existing = directory
  while (!existsSync(existing)) existing = dirname(existing)
  const { blocks, bsize } = statfsSync(existing)
  const room = Math.min((blocks * bsize) / 8, (process.constrainedMemory() || Infinity) / 32)
  const bytes = 2 ** Math.floor(Math.log2(room))
  return { directory, logBytesMax: Math.max(LOG_BYTES_MIN, Math.min(LOG_BYTES_MAX, bytes)) }
}

/**
 * Creates what is missing. nginx would not start without the directory, and would create logs that only its master can empty.
 * @param socket the agent's. Its directory has the group that nginx's workers and the agent share.
 */
export function createTrafficLogs(directory: string, socket: string): void {
  const shared = statSync(dirname(socket), { throwIfNoEntry: false })
  const create = (path: string, mode: number, make: () => void): void => {
    if (existsSync(path)) return
    make()
    if (shared && process.getuid?.() === 0) chownSync(path, 0, shared.gid)
    chmodSync(path, mode)
  }
  create(directory, TRAFFIC_MODES.directory, () => mkdirSync(directory, { recursive: true }))
  for (const log of trafficLogs(directory))
    create(log, TRAFFIC_MODES.log, () => writeFileSync(log, ''))
}
