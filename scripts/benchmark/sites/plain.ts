/** The nginx without raft-nginx: the origin behind all proxies, and the proxy that the others are compared with. */

import { truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runningPid, type Server } from '../../lib/processes.ts'
import { startNginx } from '../servers/nginx.ts'
import type { Session } from '../session.ts'
import { HEADER, networks, paths, STRICT_PATH, TARGET } from './rule-sets.ts'
import { DOWNLOAD, HOST, PAGE } from './visitors.ts'

/** Counted from the base port. The cluster has the 300 below them. Each nginx also takes the port below its own. */
export const PORTS = {
  origin: 301,
  plain: 311,
  control: 321,
  rival: 330,
  many: 341,
  soak: 350,
} as const

export interface Origin {
  readonly pid: number
  /** two addresses */
  readonly servers: readonly string[]
  /** two more */
  readonly spares: readonly string[]
}

/** What a proxy does with a request besides passing it on. */
export type Work = 'pool' | 'rules' | 'limit'

export interface Plain {
  readonly pid: number
  readonly ports: Readonly<Record<Work | 'tls', number>>
}

/** In every measured server. With a file for what the client has not yet read, the disk would be measured. */
export const NO_SPOOL = 'proxy_max_temp_file_size 0;'

/** What pool.conf sets. */
export const PROXY = `proxy_http_version 1.1;
  proxy_set_header Connection $bench_connection;
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Host $host;
  proxy_set_header X-Real-IP $remote_addr;
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
  proxy_set_header X-Forwarded-Proto $scheme;
  proxy_connect_timeout 2s;
  proxy_pass http://shop;`

/** The directives in a server that do the work of `siteRules`. */
export const LISTS = `if ($bench_denied) { return 403; }
  if ($bench_target) { return 301 $bench_target; }
  add_header ${HEADER.name} ${HEADER.value} always;
  limit_req_status 429;`

export async function startOrigin(session: Session): Promise<Origin> {
  const port = session.basePort + PORTS.origin
  const addresses = [0, 1, 2, 3].map(at => `127.0.0.1:${port + at}`)
  const file = join(session.directory, 'download')
  writeFileSync(file, '')
  truncateSync(file, DOWNLOAD.bytes)
  const http = `server {
    ${addresses.map(address => `listen ${address};`).join(' ')}
    location / { return 200 ${PAGE}; }
    location = /port { return 200 $server_port; }
    location = ${DOWNLOAD.path} { alias ${file}; }
  }`
  const pid = pidOf(await startNginx(session, port - 1, '', http))
  return { pid, servers: addresses.slice(0, 2), spares: addresses.slice(2) }
}

/** @param pemFile certificate and key */
export async function startPlain(
  session: Session,
  offset: number,
  { servers, entries, pemFile }: { servers: readonly string[]; entries: number; pemFile: string },
): Promise<Plain> {
  const port = session.basePort + offset
  const ports = { pool: port, rules: port + 1, limit: port + 2, tls: port + 3 }
  const site = (listen: number, lines: string): string =>
    `server { listen 127.0.0.1:${listen}; ${NO_SPOOL} ${lines} location / { ${PROXY} } }`
  const strict = `location ${STRICT_PATH} { limit_req zone=strict; ${PROXY} }`
  const tls = `ssl_certificate ${pemFile}; ssl_certificate_key ${pemFile};`
  const http = `${plainTables(servers, entries)}
    ${site(ports.pool, '')}
    ${site(ports.rules, `${LISTS} ${strict}`)}
    ${site(ports.limit, `${LISTS} ${strict} limit_req zone=all burst=1000000 nodelay;`)}
    server { listen 127.0.0.1:${ports.tls} ssl default_server; ${tls} return 404; }
    server { listen 127.0.0.1:${ports.tls} ssl; server_name ${HOST}; ${tls} return 204; }`
  return { pid: pidOf(await startNginx(session, port - 1, '', http)), ports }
}

/** What `PROXY` and `LISTS` need at http level. */
export function plainTables(servers: readonly string[], entries: number): string {
  return `server_tokens off;
    map_hash_max_size 524288; map_hash_bucket_size 256;
    upstream shop { ${servers.map(address => `server ${address};`).join(' ')} keepalive 64; keepalive_requests 100000; }
    map $http_upgrade $bench_connection { "" ""; default upgrade; }
    limit_req_zone $binary_remote_addr zone=all:1m rate=100000r/s;
    limit_req_zone $binary_remote_addr zone=strict:1m rate=1r/m;
    geo $bench_denied { ${networks(entries)
      .map(network => `${network} 1;`)
      .join('\n')} }
    map $uri $bench_target { ${paths(entries)
      .map(path => `${path} ${TARGET};`)
      .join('\n')} }`
}

export function pidOf(server: Server): number {
  const pid = runningPid(server)
  if (pid === null) throw new Error(`the process of ${server.pidFile} has ended`)
  return pid
}
