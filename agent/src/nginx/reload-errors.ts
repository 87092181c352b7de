/**
 * Finds out why nginx has refused a reload. nginx tells only its error log. If that is no file, the reason is looked for in the
 * journal, in the output of `nginx -T`, and among the host's ports, which that test does not check.
 */

import { execFile } from 'node:child_process'
import { closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { HostNginx } from './config/host-nginx.ts'
import { type Listen, socketKey } from './config/listen.ts'
import { isWildcard, listenersAt, listenersOfHost } from './host-listeners.ts'
import type { NginxOutput } from './nginx-binary.ts'
import { openFilesOf } from './nginx-processes.ts'

export const SEVERE = /\[(?:emerg|alert|crit)\]/
/** Old workers exit at any time, whether the reload succeeds or not. */
const WORKER_EXITED = /worker process \d+ exited/
/** A new worker could not start, and has logged why. */
const WORKER_FAILED = /worker process (\d+) exited with fatal code/
/** Of each log at each look. */
const LOG_BYTES_MAX = 4 * 1024 * 1024
const JOURNAL_MS = 5_000

/** Follows the master's logs from the moment of its construction. */
export class ReloadErrors {
  readonly #master: number
  readonly #since = Date.now()
  /** How much of each file was read. */
  readonly #offsets = new Map<string, number>()
  readonly #severe: string[] = []

  /** @param newLogs the error logs of the new configuration, which get its errors of sockets and shared memory */
  constructor(master: number, newLogs: readonly string[]) {
    this.#master = master
    const open = [...openFilesOf(master)].map(([fd, path]) =>
      path.endsWith(' (deleted)') ? `/proc/${master}/fd/${fd}` : path,
    )
    for (const path of [...open, ...newLogs].filter(each => each.startsWith('/'))) {
      const stats = parsedOrNull(() => statSync(path))
      if (stats === null || stats.isFile()) this.#offsets.set(path, stats?.size ?? 0)
    }
  }

  /** The errors in the log files so far; null: none. */
  inFiles(): string | null {
    for (const path of this.#offsets.keys()) {
      const lines = parsedOrNull(() => this.#newLines(path)) ?? []
      this.#severe.push(...lines.filter(line => SEVERE.test(line)))
    }
    return this.#errorsAmong(this.#severe)
  }

  /** Null if the reason is nowhere. @param test runs `nginx -T` */
  async elsewhere(test: () => Promise<NginxOutput>): Promise<string | null> {
    const journal = this.#errorsAmong(await journalSince(this.#since))
    if (journal !== null) return journal
    const { ok, stdout, stderr } = await test()
    if (ok) return takenPorts(stdout, this.#master)
    const errors = stderr.split('\n').filter(line => SEVERE.test(line))
    return textOf(errors.map(line => line.replace(/^nginx: /, '')))
  }

  #errorsAmong(lines: readonly string[]): string | null {
    const of = (pid: number | string) =>
      lines.filter(line => line.includes(` ${pid}#`) && SEVERE.test(line))
    return textOf(
      of(this.#master).flatMap(line => {
        const failed = WORKER_FAILED.exec(line)?.[1]
        if (failed !== undefined) return of(failed)
        return WORKER_EXITED.test(line) ? [] : line
      }),
    )
  }

  #newLines(path: string): string[] {
    const fd = openSync(path, 'r')
    try {
      const { size } = fstatSync(fd)
      const known = this.#offsets.get(path) ?? 0
      // A rotation may have emptied the file.
      const offset = size < known ? 0 : known
      const buffer = Buffer.allocUnsafe(Math.min(size - offset, LOG_BYTES_MAX))
      const bytes = buffer.subarray(0, readSync(fd, buffer, 0, buffer.length, offset))
      const end = bytes.lastIndexOf('\n') + 1
      this.#offsets.set(path, offset + end)
      return bytes.toString('utf8', 0, end).split('\n')
    } finally {
      closeSync(fd)
    }
  }
}

function textOf(errors: readonly string[]): string | null {
  const lines = errors.map(line => line.replace(/^.*?(\[[a-z]+\]) \d+#\d+: /, '$1 '))
  return lines.length === 0 ? null : [...new Set(lines)].join('\n')
}

/** systemd keeps what nginx writes to stderr or syslog. Empty on a host without it. */
function journalSince(unixMs: number): Promise<string[]> {
  const args = ['--quiet', '--output=cat', `--since=@${unixMs / 1000}`, '--grep=\\[emerg\\]|fatal']
  return new Promise(resolve => {
    execFile('journalctl', args, { timeout: JOURNAL_MS }, (_error, text) =>
      resolve(text.split('\n')),
    )
  })
}

/** Names the sockets that the master would have to open, and cannot. @param dump output of `nginx -T` */
async function takenPorts(dump: string, master: number): Promise<string | null> {
  const { servers, otherListens } = new HostNginx(dump).expanded
  const listens = [...servers.flatMap(server => server.listens), ...otherListens]
  const sockets = [...new Map(listens.map(listen => [socketKey(listen), listen])).values()]
  const isCovered = ({ transport, address, port }: Listen) =>
    !isWildcard(address) &&
    sockets.some(
      other =>
        isWildcard(other.address) &&
        isIPv6(other.address) === isIPv6(address) &&
        other.port === port &&
        other.transport === transport,
    )
  const listeners = await listenersOfHost(master)
  return textOf(
    sockets.flatMap(socket => {
      const others = listenersAt(socket, listeners)
      const isOpen = others.some(other => other.isOfNginx && other.address === socket.address)
      const [other] = others
      if (other === undefined || isOpen || isCovered(socket)) return []
      const cause = other.isOfNginx
        ? `nginx has that port at ${other.address}, which only a restart changes`
        : 'another program uses that port'
      return `nginx cannot listen on ${socket.args[0]} (${socket.file}): ${cause}`
    }),
  )
}
