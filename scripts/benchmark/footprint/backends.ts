/** Two backends that count the health checks that they get, and HAProxy as the yardstick for the cost of these checks. */

import { mkdtempSync, statSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { tailOf } from '../../lib/log-tail.ts'
import { GRACE_MS } from '../../lib/operations.ts'
import { endServer, launch, type Server } from '../../lib/processes.ts'
import { familyUs } from '../host.ts'
import { startNginx } from '../servers/nginx.ts'
import type { Session } from '../session.ts'
import { PORTS } from '../sites/plain.ts'
import { findHaproxy } from '../sites/rivals.ts'
import { siteName } from './hosts.ts'

const LOOPBACK = '127.0.0.1'
/** HAProxy spreads its first checks over their interval. */
const HAPROXY_START_MS = 2_000

export interface CheckCost {
  /** that the backends got */
  readonly checksPerSecond: number
  /** of the busiest process with its children, % of a core */
  readonly cpu: number
}

/** Each site has a path of its own, so that no two checks can be merged. */
export function checkPath(site: number): string {
  return `/health/${site}`
}

/** Every gateway also checks the backends on its own loopback, so another address of this host is preferred. */
function backendAddress(): string {
  const all = Object.values(networkInterfaces()).flatMap(addresses => addresses ?? [])
  const other = all.find(({ family, address }) => family === 'IPv4' && !address.startsWith('127.'))
  if (other === undefined)
    console.error('Warning: this host has only loopback addresses, which every gateway checks.')
  return other?.address ?? LOOPBACK
}

export class Backends {
  readonly servers: readonly string[]
  readonly #session: Session
  /** has one byte for each check */
  readonly #log: string
  #nginx: Server | null = null

  constructor(session: Session) {
    const address = backendAddress()
    this.servers = [0, 1].map(at => `${address}:${session.basePort + PORTS.origin + at}`)
    this.#session = session
    this.#log = join(session.directory, 'checks.log')
  }

  async start(): Promise<void> {
    const directory = mkdtempSync(join(this.#session.directory, 'backends-'))
    const http = `access_log off;
    log_format newline '';
    server {
      ${this.servers.map(server => `listen ${server} backlog=4096;`).join(' ')}
      location / { return 200 ok; }
      location /health/ { access_log ${this.#log} newline; return 200 ok; }
    }`
    const port = this.#session.basePort + PORTS.origin - 1
    this.#nginx = await startNginx({ ...this.#session, directory }, port, '', http)
  }

  async stop(): Promise<void> {
    if (this.#nginx !== null) await endServer(this.#nginx, GRACE_MS)
  }

  /** Counts the checks for this time, and the CPU time of these processes. */
  async costOfChecks(pids: readonly number[], seconds: number): Promise<CheckCost> {
    const read = () => ({
      checks: statSync(this.#log).size,
      us: pids.map(familyUs),
      ms: performance.now(),
    })
    const before = read()
    await sleep(seconds * 1000)
    const after = read()
    const ms = after.ms - before.ms
    const mostUs = Math.max(...after.us.map((us, at) => us - (before.us[at] ?? 0)))
    return { checksPerSecond: ((after.checks - before.checks) / ms) * 1000, cpu: mostUs / ms / 10 }
  }
}

/** HAProxy with one thread checks both backends of so many sites once a second. @returns null if it is missing */
export async function measureHaproxy(
  session: Session,
  sites: number,
  seconds: number,
): Promise<CheckCost | null> {
  const haproxy = findHaproxy()
  if (haproxy === null) {
    console.error('HAProxy is left out: "scripts/bench sites --install" fetches it')
    return null
  }
  const backends = new Backends(session)
  await backends.start()
  const pools = Array.from({ length: sites }, (_, site) => [
    `backend site${site}`,
    '  option httpchk',
    `  http-check send meth GET uri ${checkPath(site)} ver HTTP/1.1 hdr Host ${siteName(site)}`,
    ...backends.servers.map((server, at) => `  server s${at} ${server} check inter 1s`),
  ])
  const head = `global
  nbthread 1
  maxconn 100
defaults
  mode http
  timeout connect 2s
  timeout client 2s
  timeout server 2s
frontend unused
  bind ${LOOPBACK}:${session.basePort + PORTS.rival}`
  const config = join(session.directory, 'haproxy.cfg')
  const logFile = join(session.directory, 'haproxy.log')
  writeFileSync(config, `${[head, ...pools.flat()].join('\n')}\n`)
  const started = launch({ ...haproxy, args: ['-f', config], logFile })
  session.teardown(() => started.end())
  await sleep(HAPROXY_START_MS)
  const cost = await backends.costOfChecks([started.pid], seconds)
  if (started.ended() !== null) throw new Error(`HAProxy has exited\n${tailOf(logFile)}`)
  return cost
}
