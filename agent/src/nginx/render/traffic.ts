/** The traffic logs: their part of nginx's configuration. */

import { existsSync, statfsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { containerMemoryBytes } from '../../lib/os/host-memory.ts'
import { TRAFFIC_LINES } from '../traffic-logs.ts'
import type { TrafficOptions } from './input.ts'

const LOG_BYTES_MIN = 2 ** 22
const LOG_BYTES_MAX = 2 ** 26
/** sites/traffic/collect/details.ts reads them. nginx escapes quotes in values. */
const DETAILS = [
  '$body_bytes_sent',
  '$sent_http_content_length',
  '$gzip_ratio',
  '$sent_http_content_encoding',
  '$upstream_http_content_encoding',
  '$upstream_http_transfer_encoding',
  '$upstream_response_length',
  '$request_completion',
  '$upstream_connect_time',
  '$limit_conn_status$rn_upload_date',
  '$limit_req_status',
  '$raft_hits',
  '$raft_purged',
  '$rn_tn',
]
/** sites/traffic/collect/lines.ts reads them. nginx escapes tabs and line breaks in values. */
const FIELDS = [
  '$rn_tp',
  '$remote_addr',
  '$request_length',
  '$bytes_sent',
  '$request_time',
  '$upstream_header_time',
  // The details are the last item of this list, so a line has the same number of fields with any details.
  `$upstream_response_time, "${DETAILS.join('"')}`,
  '$server_name',
  '$status',
  '$raft_rule',
  '$rn_id',
  '$raft_pool_name',
  '$upstream_addr',
  '$upstream_status',
]

export function trafficValues(traffic: TrafficOptions | undefined): [string, string][] {
  const logs = traffic
    ? `include ${join(traffic.directory, TRAFFIC_LINES)}*;`
    : '# Nothing is counted: rendered without traffic.directory.'
  return [
    ['traffic', traffic?.directory ?? ''],
    ['traffic_format', `'${FIELDS.join('\\t')}'`],
    ['traffic_bytes', String(traffic?.logBytesMax ?? 0)],
    ['traffic_logs', logs],
  ]
}

/** A log may take an eighth of its file system, which may be a small /run, and a 32nd of a container's memory. */
export function trafficOptions(directory: string): TrafficOptions {
  let existing = directory
  while (!existsSync(existing)) existing = dirname(existing)
  const { blocks, bsize } = statfsSync(existing)
  const room = Math.min((blocks * bsize) / 8, containerMemoryBytes() / 32)
  const bytes = 2 ** Math.floor(Math.log2(room))
  return { directory, logBytesMax: Math.max(LOG_BYTES_MIN, Math.min(LOG_BYTES_MAX, bytes)) }
}
