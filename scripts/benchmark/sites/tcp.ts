/** The rows of a TCP site, beside a hand-written `stream` block and HAProxy. Each writes an access log. */

import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { findStreamModule, runNginx } from '../../../agent/src/nginx/nginx-binary.ts'
import { ensureStreamModule, nginxProgram } from '../../lib/matrix.ts'
import { launch } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { command, compile, gatewayOf, helperPids } from './fleet.ts'
import { PORTS } from './plain.ts'
import { findHaproxy } from './rivals.ts'
import type { Row } from './rows.ts'
import type { Stage } from './stage.ts'
import { compare, compareOthers, type Side, type Visitor } from './turns.ts'
import { downloadVisitor, HOST, PAGE, PAGE_PATH } from './visitors.ts'

interface Proxy {
  readonly pid: number
  readonly port: number
}

interface Proxies {
  readonly gateway: Proxy
  readonly plain: Proxy
  readonly haproxy: Proxy | null
}

const MUST = 1.1
const CONNECTIONS = 32
const SILENCE_MS = 30_000
const GROUP = 'measured'
const WORK = {
  connections: { label: 'TCP: a connection with one page', visitorOf: connectionVisitor },
  download: {
    label: 'TCP: a download of 1 GB',
    visitorOf: (port: number) => downloadVisitor(port, HOST),
  },
} as const

const started = new WeakMap<Stage, Proxies>()

export async function measureTcp(stage: Stage, work: keyof typeof WORK): Promise<Row> {
  const { label, visitorOf } = WORK[work]
  const proxies = started.get(stage) ?? (await startProxies(stage))
  started.set(stage, proxies)
  const sideOf = ({ pid, port }: Proxy): Side => ({ pid, visitor: () => visitorOf(port) })
  const turns = { plain: sideOf(proxies.plain), origin: stage.origin.pids, seconds: stage.seconds }
  const helpers = helperPids(stage.fleet.node)
  const ours = await compare({ ...sideOf(proxies.gateway), helpers }, turns, stage.loadSeconds)
  const [ratio] = await compareOthers(proxies.haproxy ? [sideOf(proxies.haproxy)] : [], turns)
  return { label, must: MUST, ...ours, ...(ratio !== undefined && { others: { HAProxy: ratio } }) }
}

async function startProxies(stage: Stage): Promise<Proxies> {
  const { session, fleet, origin, control } = stage
  const missing = ensureStreamModule()
  if (missing !== null) throw new Error(`nginx lacks the stream module: ${missing}`)
  const port = session.basePort + PORTS.tcp
  // The gateways share this host, so only one can have the port.
  await command(fleet.node, ['gateway', 'label', fleet.node.id, 'role=measured'])
  await command(fleet.node, ['group', 'set', GROUP, 'role=measured'])
  const options = ['--tcp', `${port}`, '--to', ...origin.servers, '--group', GROUP]
  await command(fleet.node, ['site', 'set', 'tcp.example', ...options])
  await compile(fleet, [])
  return {
    gateway: { pid: gatewayOf(fleet.node).pid, port },
    plain: await startPlain(stage, port + 1),
    haproxy: control && (await startHaproxy(stage, port + 2)),
  }
}

function startPlain(stage: Stage, port: number): Promise<Proxy> {
  const program = nginxProgram()
  const module = findStreamModule(program, runNginx(program, ['-V']).text)?.file
  // Like the site, it passes on a half-close, and has a share of the connections.
  const text = `${module === undefined ? '' : `load_module ${module};`}
    daemon off;
    pid nginx.pid;
    events { worker_connections 4096; multi_accept on; }
    stream {
      log_format basic '$remote_addr [$time_local] $protocol $status $bytes_sent $bytes_received $session_time "$upstream_addr"';
      limit_conn_zone $server_port zone=of_site:1m;
      upstream backends { ${stage.origin.servers.map(address => `server ${address};`).join(' ')} }
      server {
        listen 127.0.0.1:${port};
        access_log access.log basic buffer=64k;
        limit_conn of_site 2000;
        proxy_half_close on;
        proxy_pass backends;
      }
    }`
  const argsOf = (file: string) => ['-p', join(file, '..'), '-e', 'stderr', '-c', file]
  return start(stage, port, text, { program, argsOf })
}

async function startHaproxy(stage: Stage, port: number): Promise<Proxy | null> {
  const found = findHaproxy()
  const text = `global
      nbthread 1
      maxconn 2000
      log stdout format raw local0
    listen tcp
      mode tcp
      log global
      option tcplog
      timeout connect 2s
      timeout client 1h
      timeout server 1h
      bind 127.0.0.1:${port}
      ${stage.origin.servers.map((address, at) => `server s${at} ${address}`).join('\n')}\n`
  return found && start(stage, port, text, { ...found, argsOf: file => ['-db', '-f', file] })
}

interface Program {
  readonly program: string
  readonly env?: Record<string, string>
  argsOf(configFile: string): string[]
}

async function start(
  { session }: Stage,
  port: number,
  config: string,
  { argsOf, ...program }: Program,
): Promise<Proxy> {
  const folder = join(session.directory, `tcp-${port}`)
  mkdirSync(folder)
  writeFileSync(join(folder, 'config'), config)
  const args = argsOf(join(folder, 'config'))
  const proxy = launch({ ...program, args, logFile: join(folder, 'log') })
  // After SIGKILL, nginx's worker would stay.
  session.teardown(() => proxy.end('SIGTERM'))
  await until(`${program.program} answers on port ${port}`, () =>
    fetchPage(port).then(
      () => true,
      () => false,
    ),
  )
  return { pid: proxy.pid, port }
}

function connectionVisitor(port: number): Visitor {
  const burst = () => Promise.all(Array.from({ length: CONNECTIONS }, () => fetchPage(port)))
  return { step: async () => (await burst()).length, close: () => undefined }
}

async function fetchPage(port: number): Promise<void> {
  const socket = connect(port, '127.0.0.1')
  socket.setTimeout(SILENCE_MS, () => socket.destroy(new Error(`port ${port} is silent`)))
  let text = ''
  socket.on('data', data => (text += data)).write(`GET ${PAGE_PATH} HTTP/1.0\r\n\r\n`)
  await once(socket, 'close')
  if (!text.endsWith(PAGE)) throw new Error(`port ${port}: expected the page, but got ${text}`)
}
