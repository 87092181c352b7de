/**
 * Renders nginx's `stream` block, and the lines in it that all TCP and UDP sites share: the zones
 * for connection limits, the cluster-wide address bans, and the format of the traffic log.
 * stream-site.ts renders each site's `server` block, which sets `$raft_site` and has `proxy_pass
 * $raft_upstream`.
 */

import { STREAM_BLOCK_FILE, STREAM_SITES_FILE } from '../../../../nginx/sites-line.ts'
import {
  BLANK_LINE,
  block,
  comment,
  directive,
  entry,
  include,
  map,
  quotedInclude,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { Gateway } from '../../../compiler/site-renderer.ts'
import { COMPILED_LINK, streamListFileOf } from '../../../model/rules/compiled.ts'
import { limitZones } from './stream-limits.ts'

/**
 * A connection tries at most this many backends. The map `$raft_attempts` below has one entry for
 * each number of attempts up to this limit.
 */
export const ATTEMPTS_MAX = 3
/** The `server` line for an `upstream` block that has no backends. nginx refuses an empty block. */
export const NO_BACKEND = directive('server', '0.0.0.0:1', 'down')

/** A site's `upstream` block is named by the site's id and this suffix. */
const SUFFIX = '.pool'

/**
 * Defines `$raft_upstream`, the `upstream` block that gets a connection. Usually that is the site's
 * own block. A client is banned if its address is on the fleet's deny list, and not on the allow
 * list. A banned client gets a block without backends, so nginx closes the connection.
 */
const BANS: Statements = [
  comment("The fleet's address lists. Their files replace these empty tables."),
  ...['allow', 'deny'].flatMap(kind => [
    block('geo', [verbatim(`$raft_in_${kind}`)], []),
    // The `*` in the file's name makes nginx ignore a missing file.
    quotedInclude(`${COMPILED_LINK}/${streamListFileOf(kind).replace('.', '*.')}`),
  ]),
  map('$raft_in_allow', 'raft_ban', [entry('', '$raft_in_deny')]),
  map('$raft_ban', 'raft_upstream', [
    entry('', verbatim(`$raft_site${SUFFIX}`)),
    entry('default', 'raft-banned'),
  ]),
  block('upstream', ['raft-banned'], [NO_BACKEND]),
]

/**
 * The fields of a line in the traffic log. They must match the fields for HTTP requests in
 * nginx/render/traffic.ts, without that file's optional `DETAILS`, because the agent counts a
 * stream session like a request.
 */
const FIELDS = [
  ...['$msec', '$remote_addr', '$bytes_received', '$bytes_sent', '$session_time'],
  ...['$upstream_connect_time', '$upstream_session_time', '$raft_site', '$raft_status'],
  ...['$raft_rule', '$raft_ban', '$raft_pool_name', '$upstream_addr', '$raft_attempts'],
]

/**
 * Defines the format of the traffic log, from which the agent counts sessions, and the variables in
 * it. `$raft_attempts` imitates HTTP's `$upstream_status`, with one status for each attempt.
 */
const TRAFFIC: Statements = [
  comment('The conditions of the traffic log, as in traffic-http.conf.'),
  map('', 'rn_t0', [entry('default', 'on')]),
  map('', 'rn_t1', []),
  map('$raft_ban', 'raft_rule', [entry('', ''), entry('default', 'deny')]),
  comment("A failed TLS handshake has the status 500, but is the client's mistake."),
  map('$raft_rule$rn_refusal$status', 'raft_status', [
    entry('client503', 429),
    entry('denyclient503', 403),
    entry('500', 400),
    entry('deny500', 403),
    entry('deny502', 403),
    entry('default', '$status'),
  ]),
  comment('Each attempt but the last has failed.'),
  map('$upstream_connect_time', 'raft_attempts', [
    entry('0.000', '$status'),
    entry('~,.*,', '502, 502, $status'),
    entry('~,', '502, $status'),
    entry('default', '$status'),
  ]),
  directive('log_format', 'raft_traffic', verbatim(FIELDS.join('\t'))),
]

export function upstreamNameOf(id: string): string {
  return id + SUFFIX
}

/**
 * Returns the shared files by name: one that includes the files of all sites, and, if needed, one
 * with the `stream` block itself.
 * @param siteFiles the names of the sites' own files
 */
export function streamBlockFiles(
  siteFiles: readonly string[],
  { neighbours, host }: Gateway,
): [name: string, statements: Statements][] {
  // `neighbours` is the operator's own configuration. It may already have a `stream` block
  // (`ownBlock`), and may already load the stream module.
  const { ownBlock, loadsModule } = neighbours.stream
  const contents = [
    comment('The TCP and UDP sites of raft-nginx. Do not edit: use "raft-nginx site set".'),
    BLANK_LINE,
    ...limitZones(host.pageKb),
    BLANK_LINE,
    ...BANS,
    BLANK_LINE,
    ...when(host.hasTraffic, ...TRAFFIC, BLANK_LINE),
    ...siteFiles.map(file => include(`${COMPILED_LINK}/${file}`)),
  ]

  // If the operator has a `stream` block, that block includes `STREAM_SITES_FILE`. Otherwise we
  // write a `stream` block too.
  if (ownBlock !== undefined) return [[STREAM_SITES_FILE, contents]]
  const module = loadsModule ? undefined : host.streamModule?.file
  const main = [
    ...(module === undefined ? [] : [directive('load_module', verbatim(module))]),
    block('stream', [], [include(`${COMPILED_LINK}/${STREAM_SITES_FILE}`)]),
  ]
  return [
    [STREAM_BLOCK_FILE, main],
    [STREAM_SITES_FILE, contents],
  ]
}
