/** HAProxy, Caddy and Traefik, each with one thread, doing the work of the plain nginx. */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { tailOf } from '../../lib/log-tail.ts'
import { launch } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { succeeds } from '../client.ts'
import { UNPACKED, unpackConda, unpackDebian } from '../servers/packages.ts'
import type { Session } from '../session.ts'
import { PORTS, type Work } from './plain.ts'
import { HEADER, networks, paths, STRICT_PATH, TARGET } from './rule-sets.ts'

interface Job {
  readonly folder: string
  readonly ports: Readonly<Record<Work, number>>
  readonly servers: readonly string[]
  readonly entries: number
}

interface Kind {
  /** below the folder into which it is unpacked */
  readonly path: string
  readonly works: readonly Work[]
  readonly versionFlag: string
  /** @returns why that failed, or null */
  unpack(root: string): string | null
  /** Writes the configuration. @returns the arguments */
  configure(job: Job): string[]
}

export interface Rival {
  readonly name: string
  readonly version: string
  readonly pid: number
  readonly ports: Readonly<Partial<Record<Work, number>>>
}

const KINDS: Readonly<Record<string, Kind>> = {
  HAProxy: {
    path: 'usr/sbin/haproxy',
    works: ['pool', 'rules', 'limit'],
    versionFlag: '-v',
    unpack: root =>
      unpackDebian(
        'haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1',
        'bookworm',
        root,
      ),
    configure: haproxyArgs,
  },
  Caddy: {
    path: 'usr/bin/caddy',
    works: ['pool'],
    versionFlag: 'version',
    unpack: root => unpackDebian('caddy', 'bookworm', root),
    configure: caddyArgs,
  },
  Traefik: {
    path: 'bin/traefik',
    works: ['pool'],
    versionFlag: 'version',
    unpack: root => unpackConda('traefik', root),
    configure: traefikArgs,
  },
}

export const RIVAL_NAMES = Object.keys(KINDS)

function rootOf(name: string): string {
  return join(UNPACKED, name.toLowerCase())
}

/** With the libraries that were unpacked beside it, and one thread for Go. */
function environmentOf(name: string): Record<string, string> {
  const folders = ['x86_64', 'aarch64'].map(cpu => join(rootOf(name), `usr/lib/${cpu}-linux-gnu`))
  return { LD_LIBRARY_PATH: folders.join(':'), GOMAXPROCS: '1' }
}

/** The unpacked program, else the installed one, else null. */
function find(
  name: string,
  { path, versionFlag }: Kind,
): { program: string; version: string } | null {
  const env = { ...process.env, ...environmentOf(name) }
  for (const program of [join(rootOf(name), path), name.toLowerCase()]) {
    const { status, stdout } = spawnSync(program, [versionFlag], { encoding: 'utf8', env })
    if (status === 0) return { program, version: /\d+\.\d+(?:\.\d+)?/.exec(stdout)?.[0] ?? '' }
  }
  return null
}

/** Fetches those that are missing. @returns the exit status */
export function installRivals(): number {
  const failures = Object.entries(KINDS).filter(([name, kind]) => {
    const failure = existsSync(join(rootOf(name), kind.path)) ? null : kind.unpack(rootOf(name))
    const found = find(name, kind)
    console.log(
      `${name}: ${found ? `${found.version}, ${found.program}` : (failure ?? 'it does not run on this host')}`,
    )
    return found === null
  })
  return failures.length === 0 ? 0 : 1
}

/** Starts those that are there. */
export async function startRivals(
  session: Session,
  site: Pick<Job, 'servers' | 'entries'>,
): Promise<Rival[]> {
  const rivals: Rival[] = []
  for (const [at, [name, kind]] of Object.entries(KINDS).entries()) {
    const found = find(name, kind)
    if (found === null) {
      console.error(`${name} is left out: "scripts/bench sites --install" fetches it`)
      continue
    }
    const folder = join(session.directory, name)
    const port = session.basePort + PORTS.rival + 3 * at
    const ports = { pool: port, rules: port + 1, limit: port + 2 }
    mkdirSync(folder)
    const logFile = join(folder, 'log')
    const env = { ...environmentOf(name), XDG_DATA_HOME: folder, XDG_CONFIG_HOME: folder }
    const args = kind.configure({ ...site, folder, ports })
    const started = launch({ program: found.program, args, env, logFile })
    session.teardown(() => started.end())
    await until(`${name} answers`, () => {
      if (started.ended() === null) return succeeds(port, { path: '/' })
      throw new Error(`${name} has exited\n${tailOf(logFile)}`)
    })
    const served = Object.fromEntries(kind.works.map(work => [work, ports[work]]))
    rivals.push({ name, version: found.version, pid: started.pid, ports: served })
  }
  return rivals
}

function written(folder: string, name: string, lines: readonly string[]): string {
  writeFileSync(join(folder, name), `${lines.join('\n')}\n`)
  return join(folder, name)
}

function haproxyArgs({ folder, ports, servers, entries }: Job): string[] {
  const denied = written(folder, 'denied', networks(entries))
  const moved = written(
    folder,
    'moved',
    paths(entries).map(path => `${path} ${TARGET}`),
  )
  const lists = [
    `http-request deny if { src -f ${denied} }`,
    `http-request redirect code 301 location %[path,map_str(${moved})] if { path,map_str(${moved}) -m found }`,
    `http-request track-sc1 src table strict if { path_beg ${STRICT_PATH} }`,
    'http-request deny deny_status 429 if { sc_http_req_rate(1) gt 1 }',
    `http-after-response add-header ${HEADER.name} ${HEADER.value}`,
  ]
  const limit = [
    'http-request track-sc0 src table all',
    'http-request deny deny_status 429 if { sc_http_req_rate(0) gt 1000000 }',
  ]
  const frontend = (work: Work, lines: readonly string[]): string[] => [
    ...[`frontend ${work}`, `bind 127.0.0.1:${ports[work]}`, 'default_backend shop'],
    ...lines,
  ]
  const lines = [
    ...['global', 'nbthread 1', 'maxconn 1000', 'defaults', 'mode http', 'timeout connect 2s'],
    ...['timeout client 75s', 'timeout server 60s'],
    ...frontend('pool', []),
    ...frontend('rules', lists),
    ...frontend('limit', [...lists, ...limit]),
    ...['backend strict', 'stick-table type ip size 10k expire 1m store http_req_rate(1m)'],
    ...['backend all', 'stick-table type ip size 10k expire 1m store http_req_rate(1s)'],
    ...['backend shop', 'balance roundrobin', 'http-reuse always', 'option forwardfor'],
    ...[
      'http-request set-header X-Real-IP %[src]',
      'http-request set-header X-Forwarded-Proto http',
    ],
    ...servers.map((address, at) => `server s${at} ${address}`),
  ]
  return ['-db', '-f', written(folder, 'haproxy.cfg', lines)]
}

/** Caddy and Traefik set the X-Forwarded headers by themselves. */
function caddyArgs({ folder, ports, servers }: Job): string[] {
  const lines = [
    ...['{', 'admin off', 'auto_https off', '}', `http://:${ports.pool} {`, 'bind 127.0.0.1'],
    ...[`reverse_proxy ${servers.join(' ')} {`, 'lb_policy round_robin'],
    ...['header_up X-Real-IP {remote_host}', '}', '}'],
  ]
  return ['run', '--adapter', 'caddyfile', '--config', written(folder, 'Caddyfile', lines)]
}

function traefikArgs({ folder, ports, servers }: Job): string[] {
  const loadBalancer = { servers: servers.map(address => ({ url: `http://${address}` })) }
  const routers = { shop: { rule: 'PathPrefix(`/`)', service: 'shop' } }
  const routes = JSON.stringify({ http: { routers, services: { shop: { loadBalancer } } } })
  return [
    `--entrypoints.web.address=127.0.0.1:${ports.pool}`,
    `--providers.file.filename=${written(folder, 'routes.yaml', [routes])}`,
    '--global.checknewversion=false',
    '--global.sendanonymoususage=false',
  ]
}
