/** The hand-written nginx that the other proxies are compared with. */

import { join } from 'node:path'
import { runningPid, type Server } from '../../lib/processes.ts'
import { startNginx } from '../servers/nginx.ts'
import type { Session } from '../session.ts'
import {
  type Backends,
  CASE_NAMES,
  CASES,
  hostOf,
  type Protocol,
  sharedDirectives,
} from './cases.ts'
import { HEADER, networks, paths, STRICT_PATH, TARGET } from './rule-sets.ts'

/** Counted from the base port. The cluster has the 300 below them. Each nginx also takes the port below its own. */
export const PORTS = {
  origin: 301,
  plain: 311,
  control: 321,
  rival: 330,
  tcp: 340,
} as const

/** Anything that serves the sites of the cases, each under the name that `hostOf` gives. */
export interface WebServer {
  readonly pid: number
  readonly ports: Readonly<Record<Protocol, number>>
}

export interface Content extends Backends {
  /** certificate and key */
  readonly pemFile: string
  /** denied networks, and redirects */
  readonly entries: number
}

/** The site that does the work of `siteRules`. */
export const RULES_HOST = hostOf('rules', 'http1')

const FORWARDING = `proxy_http_version 1.1;
  proxy_set_header Connection "";
  proxy_set_header Host $http_host;
  proxy_set_header X-Real-IP $remote_addr;
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
  proxy_set_header X-Forwarded-Proto $scheme;
  proxy_set_header X-Forwarded-Host $http_host;`

export async function startPlain(
  session: Session,
  offset: number,
  content: Content,
): Promise<WebServer> {
  const port = session.basePort + offset
  const ports = { http1: port, http2: port + 1 }
  const listen = {
    http1: `listen 127.0.0.1:${ports.http1};`,
    http2: `listen 127.0.0.1:${ports.http2} ssl http2;`,
  }
  const servers = (['http1', 'http2'] as const).flatMap(protocol =>
    CASE_NAMES.map(
      name => `server {
        ${listen[protocol]}
        server_name ${hostOf(name, protocol)};
        ${CASES[name].directives(content)}
      }`,
    ),
  )
  // `limit_conn` is a site's share of the connections.
  // With a temporary file for what the client has not yet read, a download would measure the disk.
  const http = `server_tokens off;
    access_log ${join(session.directory, `access-${port}.log`)} combined buffer=64k;
    map_hash_max_size 524288;
    map_hash_bucket_size 256;
    ssl_certificate ${content.pemFile};
    ssl_certificate_key ${content.pemFile};
    proxy_max_temp_file_size 0;
    limit_conn_zone $server_name zone=of_site:1m;
    limit_conn of_site 2000;
    ${FORWARDING}
    ${sharedDirectives(content, join(session.directory, `cache-${port}`))}
    ${servers.join('\n')}
    ${rulesSite(listen.http1, content.entries)}`
  return { pid: pidOf(await startNginx(session, port - 1, '', http)), ports }
}

function rulesSite(listen: string, entries: number): string {
  const denied = networks(entries).map(network => `${network} 1;`)
  const moved = paths(entries).map(path => `${path} ${TARGET};`)
  return `limit_req_zone $binary_remote_addr zone=strict:1m rate=1r/m;
    geo $denied { ${denied.join('\n')} }
    map $uri $target { ${moved.join('\n')} }
    server {
      ${listen}
      server_name ${RULES_HOST};
      if ($denied) { return 403; }
      if ($target) { return 301 $target; }
      add_header ${HEADER.name} ${HEADER.value} always;
      limit_req_status 429;
      location ${STRICT_PATH} { limit_req zone=strict; proxy_pass http://shop; }
      location / { proxy_pass http://shop; }
    }`
}

export function pidOf(server: Server): number {
  const pid = runningPid(server)
  if (pid === null) throw new Error(`the process of ${server.pidFile} has ended`)
  return pid
}
