/** Real php-fpm and uWSGI on loopback, for as long as a test runs. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import type { Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { Served } from './served.ts'

/** Debian puts the version into the name. */
export const PHP_FPM = readdirSync('/usr/sbin')
  .filter(name => /^php-fpm[\d.]*$/.test(name))
  .map(name => join('/usr/sbin', name))
  .at(-1)
export const UWSGI = ['/usr/bin/uwsgi_python3'].find(existsSync)

/** A port on which nothing listens. */
export async function freeAddress(): Promise<string> {
  const server = createServer()
  await listen(server, { host: '127.0.0.1', port: 0 })
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return `127.0.0.1:${port}`
}

async function run(t: Test, address: string, program: string, args: string[]): Promise<void> {
  const child = spawn(program, args, { stdio: 'ignore' })
  const ended = once(child, 'exit')
  t.teardown(async () => {
    // uWSGI restarts on SIGTERM.
    child.kill('SIGINT')
    await ended
  })
  await until(`${program} listens`, async () => {
    const socket = connect(Number(address.split(':')[1]), '127.0.0.1')
    const isOpen = await once(socket, 'connect').catch(() => false)
    socket.destroy()
    return isOpen !== false
  })
}

/** It runs any file that it is given, so only the site protects uploads. */
export async function startPhp(t: Test, gateway: Served): Promise<{ tcp: string; socket: string }> {
  const tcp = await freeAddress()
  const log = gateway.save('fpm.log', '')
  const socket = log.replace(/log$/, 'sock')
  const pool = (name: string, address: string): string =>
    [
      `[${name}]`,
      `listen = ${address}`,
      'listen.mode = 0666',
      'pm = static',
      'pm.max_children = 2',
      'security.limit_extensions =',
      `env[BACKEND] = ${name}`,
    ].join('\n')
  const text = `[global]\nerror_log = ${log}\n${pool('socket', socket)}\n${pool('tcp', tcp)}\n`
  await run(t, tcp, PHP_FPM ?? '', ['-n', '-F', '-R', '-y', gateway.save('fpm.conf', text)])
  return { tcp, socket: `unix:${socket}` }
}

/** @returns its address */
export async function startUwsgi(
  t: Test,
  application: string,
  options: readonly string[] = [],
): Promise<string> {
  const address = await freeAddress()
  await run(t, address, UWSGI ?? '', ['--socket', address, '--wsgi-file', application, ...options])
  return address
}
