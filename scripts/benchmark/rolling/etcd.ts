import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { nginxProgram } from '../../lib/matrix.ts'
import type { Cluster, Member } from '../servers/cluster.ts'
import { etcdCall, startEtcd } from '../servers/etcd.ts'
import type { Session } from '../session.ts'
import { type Fleet, type Host, Nginx, PREFIX, type StoreApi } from './fleet.ts'

interface WatchLine {
  readonly result?: { readonly events?: readonly { kv: { value: string; mod_revision: string } }[] }
}

/** etcd's JSON gateway. Its serializable read is both the local and the stale one. */
const API: StoreApi = {
  hasOnceOnlyWrites: false,
  write: (key, value) => etcdCall('kv/put', { key: btoa(key), value: btoa(value) }),
  read: (key, kind) =>
    etcdCall('kv/range', { key: btoa(key), serializable: kind !== 'linearizable read' }),
  blockingQuery: null,
  watch(after) {
    const range = { key: btoa(PREFIX), range_end: btoa(`${PREFIX}~`) }
    return etcdCall('watch', {
      create_request: { ...range, start_revision: after === 0 ? 0 : after + 1 },
    })
  },
  changesIn(line) {
    const { events = [] } = (JSON.parse(line || '{}') as WatchLine).result ?? {}
    const last = events.at(-1)
    if (last === undefined) return null
    return { position: Number(last.kv.mod_revision), values: events.map(({ kv }) => kv.value) }
  },
}

/** Three members of etcd with default settings, each behind an nginx. */
export async function startEtcdFleet(session: Session, program: string): Promise<Fleet> {
  const { directory, basePort, teardown } = session
  const cluster = await startEtcd(session, { program, basePort: basePort + 10, nodes: 3 })
  const members = cluster.members()
  const hosts = members.map((member, at) => {
    const prefix = join(directory, `nginx${at}`)
    for (const folder of ['run', 'logs']) mkdirSync(join(prefix, folder), { recursive: true })
    writeFileSync(join(prefix, 'nginx.conf'), nginxConfig(basePort + at, member, members))
    return hostOf(cluster, member, new Nginx(nginxProgram(), prefix, basePort + at))
  })
  teardown(() => Promise.all(hosts.map(host => host.nginx.stop())))
  for (const host of hosts) await host.nginx.start()
  const leader = async () => hosts[members.indexOf(await cluster.leader())] as Host
  return { name: 'etcd', api: API, hosts, leader }
}

function hostOf(cluster: Cluster, member: Member, nginx: Nginx): Host {
  return {
    nginx,
    stopMember: signal => member.end(signal),
    stopHelpers: async () => {},
    start: () => member.startAgain().then(cluster.ready),
    freeze: () => process.kill(member.pid, 'SIGSTOP'),
  }
}

/** nginx prefers its own member. It repeats a failed read or watch at another one, and a write that it could not send. */
function nginxConfig(port: number, own: Member, members: readonly Member[]): string {
  const servers = members.map(
    each => `server 127.0.0.1:${each.port} max_fails=0${each === own ? '' : ' backup'};`,
  )
  const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    name => `${name}_temp_path run/${name};`,
  )
  return `worker_processes auto;
worker_shutdown_timeout 30s;
pid run/nginx.pid;
error_log logs/error.log;
events { worker_connections 4096; }
http {
  access_log off;
  ${folders.join(' ')}
  upstream etcd { ${servers.join(' ')} keepalive 64; }
  server {
    listen 127.0.0.1:${port};
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_connect_timeout 500ms;
    proxy_buffering off;
    location = /v3/kv/put { proxy_pass http://etcd; }
    location / {
      proxy_next_upstream error timeout http_500 http_503 non_idempotent;
      proxy_pass http://etcd;
    }
  }
}
`
}
