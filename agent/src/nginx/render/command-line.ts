/** The renderer's command line, and the file with the member list. */

import { readFileSync } from 'node:fs'
import path from 'node:path'
import { parseArgs } from 'node:util'
import { decodeText } from '../../lib/os/files.ts'
import { jsonFault } from '../../lib/os/json-syntax.ts'
import type { GatewayMember } from './input.ts'

export const USAGE = `Renders nginx's configuration for one node, tests it with nginx -t and installs it.

usage: raft-nginx nginx render --config agent.json --prefix DIR --listen PORT [options]    an nginx of its own
       raft-nginx nginx render --config agent.json --drop-in DIR [options]                 an existing nginx

Input:
  --config FILE        the agent's configuration: node_id, nodes, server.socket, edge.socket,
                       server.allowed_origins, tracing.endpoint, traffic.directory
  --members FILE       instead of --config, only the members: [{"id", "address"}] or {"nodes": [...]}
  --node ID            this node (default: node_id in the file, or its only member)
  --socket PATH        unix socket of the agent on this host (default: server.socket in the file)

Where to install:
  --prefix DIR         an nginx of its own: nginx.conf, logs, pid and temporary files are in DIR.
                       Start it with: nginx -p DIR -c nginx.conf
  --listen [ADDR:]PORT with --prefix: where clients connect
  --sites DIR          with --prefix: directory with further *.conf files of http level
                       (default: sites in the prefix)
  --drop-in DIR        an existing nginx, usually /etc/nginx: installs conf.d/raft-nginx.conf and
                       snippets/raft-nginx/. Then add to a server:
                       include snippets/raft-nginx/server.conf;
  --cache DIR          without shared memory, rate limits count in DIR-limits (default: cache in the prefix, or
                       raft in nginx's own cache or state directory)
  --traffic DIR        directory of the logs from which the agent counts traffic; must equal the agent's
                       traffic.directory (default: that setting in the file, else nothing is counted)
  --nginx FILE         nginx's binary (default: /usr/sbin/nginx, else nginx in PATH)
  --check              only test the configuration, install nothing
  --preview            print which files would change, and change nothing
  --reload             reload the running nginx afterwards

Writes:
  --write-mode MODE    proxy: forward writes to the leader (default); redirect: answer 307 with the URL of
                       the leader's gateway
  --write-rate N       writes per second for each client address; 0 = no limit
                       (default: 0 with --prefix, 1000 with --drop-in)
  --writes-in-flight N concurrent writes of all clients; further ones get 503 (default: up to 4096,
                       depending on nginx's worker_connections)
  --forward-timeout MS timeout of a forwarded write (default: 20000)
  --agent-wait MS      how long reads and writes wait for the agent on this host while it restarts, and for
                       a new leader; 0 = answer 503 at once (default: 7000)
  --resolver IP,...    DNS servers for members given by host name (default: those in /etc/resolv.conf)
  --resolve SECONDS    resolve host names of members now, trying for up to SECONDS, and use keepalive
                       connections to these addresses. Only for names whose address does not change. Names
                       that cannot be resolved now are looked up for each request (default: 0 = off)

Reads from nginx's memory:
  --edge-reads SIZE    answer ?stale and ?max_stale= reads from shared memory of this size, such as 64m.
                       Needs nginx with js_shared_dict_zone (njs 0.8 or later). off (default); auto = 64m
                       if this nginx supports it
  --edge-socket PATH   unix socket on which nginx receives data from the agent; must equal the agent's
                       edge.socket. Only the agent may have access to its directory (default: edge.socket
                       in the file, else run/edge.sock in the prefix)
  --edge-bundle FILE   path of edge.js, the script that answers these reads; edge-fill.js and edge-wrote.js
                       must be in the same directory (default: edge.js in the directory of --bundle)
  --edge-stale-max S   maximum age of a response to ?stale in seconds (default: 3600)

nginx:
  --js-engine njs|qjs  JavaScript engine for our scripts (default: njs). qjs (QuickJS) uses less CPU and
                       needs njs 1.0.1 or later
  --bundle FILE        path of gateway.js, the script that routes writes
                       (default: build/njs/gateway.js or build/qjs/gateway.js of this package)
  --workers N|auto     with --prefix: number of workers (default: 1)
  --user NAME          with --prefix, if started by root: user of the workers (default: root)
  --access-log         with --prefix: write an access log, buffered (default: none)
`

const OPTIONS = {
  config: { type: 'string' },
  members: { type: 'string' },
  node: { type: 'string' },
  socket: { type: 'string' },
  prefix: { type: 'string' },
  listen: { type: 'string' },
  sites: { type: 'string' },
  'drop-in': { type: 'string' },
  'write-mode': { type: 'string', default: 'proxy' },
  'write-rate': { type: 'string' },
  'writes-in-flight': { type: 'string' },
  resolver: { type: 'string' },
  resolve: { type: 'string', default: '0' },
  cache: { type: 'string' },
  traffic: { type: 'string' },
  'js-engine': { type: 'string', default: 'njs' },
  bundle: { type: 'string' },
  'edge-reads': { type: 'string', default: 'off' },
  'edge-socket': { type: 'string' },
  'edge-bundle': { type: 'string' },
  'edge-stale-max': { type: 'string', default: '3600' },
  'forward-timeout': { type: 'string', default: '20000' },
  'agent-wait': { type: 'string', default: '7000' },
  workers: { type: 'string', default: '1' },
  user: { type: 'string' },
  'access-log': { type: 'boolean', default: false },
  nginx: { type: 'string' },
  check: { type: 'boolean', default: false },
  reload: { type: 'boolean', default: false },
  help: { type: 'boolean', short: 'h', default: false },
} as const

export type CommandLine = ReturnType<typeof parseCommandLine>

/** @throws TypeError for an unknown option */
export function parseCommandLine(args: readonly string[]) {
  return parseArgs({ args: [...args], options: OPTIONS }).values
}

/** Contents of a member list or of the agent's configuration. Null: not given there. */
export interface MemberFile {
  readonly nodeId: string | null
  readonly members: readonly GatewayMember[]
  readonly socket: string | null
  readonly edgeSocket: string | null
  /** `server.allowed_origins`, and the origins of the members' gateways */
  readonly pageOrigins: readonly string[]
  /** missing without `tracing.endpoint` */
  readonly tracing?: true
  readonly trafficDirectory?: string
}

/** @throws Error that names the file and the missing or wrong field */
export function readMemberFile(file: string): MemberFile {
  const value = readJson(file)
  const nodes = Array.isArray(value) ? value : field(value, 'nodes')
  if (!Array.isArray(nodes)) throw new Error(`${file}: "nodes" must be a list of members`)
  const members = nodes.map((node: unknown, at) => {
    const id = textAt(node, 'id')
    const address = textAt(node, 'address')
    if (id === null) throw new Error(`${file}: nodes[${at}].id must be a string`)
    if (address === null) throw new Error(`${file}: nodes[${at}].address must be a string`)
    return { id, address } as GatewayMember
  })
  // Paths are relative to the file, as for the agent.
  const resolvePath = (given: string | null) =>
    given === null ? null : path.resolve(path.dirname(file), given)
  const trafficDirectory = resolvePath(textAt(value, 'traffic.directory'))
  return {
    // The agent uses the only member as well if node_id is missing.
    nodeId: textAt(value, 'node_id') ?? (members.length === 1 ? (members[0]?.id ?? null) : null),
    members,
    socket: resolvePath(textAt(value, 'server.socket')),
    edgeSocket: resolvePath(textAt(value, 'edge.socket')),
    ...(textAt(value, 'tracing.endpoint') !== null && { tracing: true }),
    ...(trafficDirectory !== null && { trafficDirectory }),
    pageOrigins: [
      ...stringsOf(field(value, 'server.allowed_origins')),
      ...stringsOf(nodes.map((node: unknown) => field(node, 'gateway'))).flatMap(originOf),
    ],
  }
}

function stringsOf(value: unknown): string[] {
  return Array.isArray(value) ? value.filter(each => typeof each === 'string') : []
}

/** Empty if it is no URL: the agent reports that. */
function originOf(url: string): string[] {
  return URL.canParse(url) ? [new URL(url).origin] : []
}

function readJson(file: string): unknown {
  let text: string
  try {
    text = decodeText(readFileSync(file))
  } catch (cause) {
    throw new Error(`cannot read ${file}`, { cause })
  }
  const fault = jsonFault(text)
  if (fault === null) return JSON.parse(text)
  throw new Error(`${file}:${fault.line}:${fault.column}: ${fault.problem}`)
}

/** The value at a path such as `server.socket`. */
function field(value: unknown, path: string): unknown {
  return path
    .split('.')
    .reduce((inner, name) => (inner as Record<string, unknown> | null)?.[name], value)
}

function textAt(value: unknown, path: string): string | null {
  const found = field(value, path)
  return typeof found === 'string' ? found : null
}
