/** What stands behind all proxies: an nginx that responds at once, a directory, and php-fpm. */

import { existsSync, mkdirSync, readdirSync, truncateSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { tailOf } from '../../lib/log-tail.ts'
import { launch } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { startNginx } from '../servers/nginx.ts'
import type { Session } from '../session.ts'
import type { Backends } from './cases.ts'
import { PORTS, pidOf } from './plain.ts'
import { DOWNLOAD, PAGE, PAGE_PATH } from './visitors.ts'

export interface Origin extends Backends {
  /** their masters */
  readonly pids: readonly number[]
}

/** Has the page, and allows caches to keep it. `/cached/id` differs for each request that arrives here. */
export const CACHED_PATH = '/cached/page'

/** The settings of a local cluster allow sites to serve this directory of its own. */
function wwwOf({ directory, basePort }: Session): string {
  return join(directory, `agents-${basePort}`, 'www')
}

export function phpProgram(): string | null {
  const name = readdirSync('/usr/sbin').find(each => each.startsWith('php-fpm'))
  return name === undefined ? null : join('/usr/sbin', name)
}

/** @param php the program, if it is needed */
export async function startOrigin(session: Session, php: string | null = null): Promise<Origin> {
  const port = session.basePort + PORTS.origin
  const addresses = [0, 1, 2, 3].map(at => `127.0.0.1:${port + at}`)
  const download = join(session.directory, 'download')
  writeFileSync(download, '')
  truncateSync(download, DOWNLOAD.bytes)
  const http = `server {
    ${addresses.map(address => `listen ${address};`).join(' ')}
    location / { return 200 ${PAGE}; }
    location = /port { return 200 $server_port; }
    location = ${CACHED_PATH} { expires 10m; return 200 ${PAGE}; }
    location = /cached/id { expires 10m; return 200 $request_id; }
    location = ${DOWNLOAD.path} { alias ${download}; }
  }`
  const pids = [pidOf(await startNginx(session, port - 1, '', http))]
  const files = join(wwwOf(session), 'files')
  const scripts = join(wwwOf(session), 'scripts')
  const phpSocket = join(session.directory, 'php.sock')
  write(join(files, PAGE_PATH), PAGE)
  write(
    join(scripts, 'index.php'),
    `<?php header('Content-Length: ${PAGE.length}'); echo '${PAGE}';`,
  )
  if (php !== null) pids.push(await startPhp(session, php, phpSocket))
  const servers = addresses.slice(0, 2)
  const canaries = addresses.slice(2)
  return { pids, servers, canaries, files, scripts, phpSocket }
}

function write(file: string, text: string): void {
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
}

async function startPhp(session: Session, program: string, socket: string): Promise<number> {
  const config = join(session.directory, 'php-fpm.conf')
  const logFile = join(session.directory, 'php-fpm.log')
  const pool = [`listen = ${socket}`, 'listen.mode = 0666', 'pm = static', 'pm.max_children = 1']
  writeFileSync(config, ['[global]', `error_log = ${logFile}`, '[www]', ...pool].join('\n'))
  const started = launch({ program, args: ['-n', '-F', '-R', '-y', config], logFile })
  // After SIGKILL, its worker would stay.
  session.teardown(() => started.end('SIGTERM'))
  await until('php-fpm listens', () => {
    if (started.ended() === null) return existsSync(socket)
    throw new Error(`php-fpm has exited\n${tailOf(logFile)}`)
  })
  return started.pid
}
