/** The targets that are nginx without raft-nginx: one worker, with the settings of a gateway. */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { debianHttpLines } from '../../lib/installed-nginx.ts'
import { tailOf } from '../../lib/log-tail.ts'
import { nginxProgram } from '../../lib/matrix.ts'
import { GRACE_MS } from '../../lib/operations.ts'
import { endServer, type Server, startServer } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { succeeds } from '../client.ts'
import { loopback } from '../load/job.ts'
import { keyAt, valueFor } from '../load/requests.ts'
import type { Session } from '../session.ts'
import { type Aimer, type Cluster, familyOf } from './cluster.ts'

/** Longest text that is given to one directive of nginx. */
const TEXT_MAX = 2_000

/** The target `nginx-etcd`. Port `port + 1 + N` leads to member N, so that requests always go to the leader. */
export async function startBeforeEtcd(
  session: Session,
  port: number,
  etcd: Cluster,
): Promise<Aimer> {
  const http = etcd.members().map(
    (member, at) => `${upstream(`etcd${at}`, `127.0.0.1:${member.port}`)}
      server { listen 127.0.0.1:${port + 1 + at}; ${proxyTo(`etcd${at}`)} }`,
  )
  const nginx = await startNginx(session, port, '', http.join('\n'))
  return {
    aimAt: async () => ({
      dialect: 'etcd-json',
      endpoint: loopback(port + 1 + etcd.members().indexOf(await etcd.leader())),
      serverPids: [...etcd.members().map(({ pid }) => pid), ...familyOf(nginx)],
    }),
  }
}

/** The target `nginx-answer`. The server behind the proxy is a second nginx, on a unix socket as an agent is. */
export async function startAnswering(
  session: Session,
  port: number,
  valueBytes: number,
): Promise<Aimer> {
  const socket = `unix:${join(session.directory, 's')}`
  const text = valueFor(0, Math.min(valueBytes, TEXT_MAX))
  const body = '$text'.repeat(Math.ceil(valueBytes / TEXT_MAX))
  const answering = `listen ${socket}; location / { set $text ${text}; return 200 ${body}; }`
  return aimerOf(port, [
    await startNginx(session, port + 1, answering),
    await startNginx(session, port, proxyTo('behind'), upstream('behind', socket)),
  ])
}

/** The target `nginx-file`, with one file per key. It shows what a read costs in nginx alone. */
export async function startStaticFiles(
  session: Session,
  port: number,
  { keys, stored, valueBytes }: Readonly<Record<'keys' | 'stored' | 'valueBytes', number>>,
): Promise<Aimer> {
  const root = join(session.directory, 'files')
  mkdirSync(join(root, 'key'), { recursive: true })
  const step = Math.max(1, Math.floor(stored / keys))
  for (let at = 0; at < keys; at++)
    writeFileSync(join(root, 'key', keyAt(at * step)), valueFor(at, valueBytes))
  return aimerOf(port, [await startNginx(session, port, `root ${root};`)])
}

function aimerOf(port: number, servers: readonly Server[]): Aimer {
  const aim = { dialect: 'raft-nginx', endpoint: loopback(port) } as const
  return { aimAt: async () => ({ ...aim, serverPids: servers.flatMap(familyOf) }) }
}

function upstream(name: string, address: string): string {
  return `upstream ${name} { server ${address}; keepalive 256; keepalive_requests 1000000; }`
}

export function proxyTo(name: string): string {
  return `location / { proxy_http_version 1.1; proxy_set_header Connection ""; proxy_pass http://${name}; }`
}

/** @param server directives of the server on `port` @param http further directives of the `http` block */
export async function startNginx(
  session: Session,
  port: number,
  server: string,
  http = '',
): Promise<Server> {
  const prefix = join(session.directory, `nginx-${port}`)
  const config = join(prefix, 'nginx.conf')
  const logFile = join(prefix, 'nginx.log')
  const kinds = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
  // Workers of a master that root started would otherwise run as nobody and could not read the files.
  const text = `${process.getuid?.() === 0 ? 'user root;' : ''}
worker_processes 1;
pid ${prefix}/nginx.pid;
error_log ${logFile};
events { worker_connections 16384; }
http {
  ${http.includes('access_log ') ? '' : 'access_log off;'}
  ${debianHttpLines().join(' ')}
  keepalive_requests 100000;
  client_body_buffer_size 128k;
  default_type application/json;
  ${kinds.map(kind => `${kind}_temp_path ${prefix}/${kind};`).join(' ')}
  ${http}
  server { listen 127.0.0.1:${port}; location = /ready { return 200 ok; } ${server} }
}
`
  mkdirSync(prefix)
  writeFileSync(config, text)
  const nginx = { pidFile: join(prefix, 'master.pid'), mark: `-p ${prefix} `, folder: prefix }
  const args = ['-p', prefix, '-c', config, '-e', logFile, '-g', 'daemon off;']
  const started = await startServer(nginx, { program: nginxProgram(), args, logFile })
  session.teardown(() => endServer(nginx, GRACE_MS))
  await until(`the nginx on port ${port} answers`, () => {
    if (started.ended() === null) return succeeds(port, { path: '/ready' })
    throw new Error(`the nginx on port ${port} has exited\n${tailOf(logFile)}`)
  })
  return nginx
}
