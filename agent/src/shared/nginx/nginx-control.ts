/**
 * Reloads the nginx on this host, and finds out whether the reload succeeded.
 *
 * nginx does not report whether a reload has succeeded. This file therefore watches the master's log for errors, and
 * its child processes until new workers have replaced the old ones. It reads both from /proc.
 */

import {
  closeSync,
  existsSync,
  fstatSync,
  openSync,
  readFileSync,
  readSync,
  statSync,
} from 'node:fs'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type FileLock, lockFile } from '../os/file-lock.ts'
import { runNginx } from './nginx-binary.ts'
import {
  childrenOf,
  commandLineOf,
  isBusy,
  lingeringGenerations,
  openFilesOf,
  type Worker,
  workersOf,
} from './nginx-processes.ts'

export interface NginxPaths {
  readonly binary: string
  /** the main configuration file, absolute */
  readonly mainFile: string
  /** as for `nginx -p`; null: the one that was set when nginx was built */
  readonly prefix: string | null
  /** pid file of the master; null: as in the main configuration file, or as set when nginx was built */
  readonly pidFile: string | null
}

export type ReloadResult =
  | { readonly kind: 'reloaded' }
  | { readonly kind: 'refused'; readonly message: string }
  /** nginx is not running */
  | { readonly kind: 'stopped' }

/** The compiler's reloads leave no more generations of old workers than this, unless a change needs one to be active. */
export const LINGERING_MAX = 4

const POLL_MS = 25
/** New workers usually start within milliseconds, on a busy host within seconds. */
const RELOAD_MS = 20_000
/** If an address is in use, nginx tries to bind to it five times, every 0.5 s. */
const AFTER_ERROR_MS = 4_000
/** Longer than a reload may take. A process that hangs with the lock holds up the other one only for this time. */
const LOCK_MS = 30_000
const LOG_BYTES_MAX = 64 * 1024
export const SEVERE = /\[(?:emerg|alert|crit)\]/
/** Ignored: old workers exit at any time, whether the reload succeeds or not. */
const WORKER_EXITED = /worker process \d+ exited/
/** nginx retries after this error. */
const BIND_FAILED = /bind\(\)/

export class NginxControl {
  readonly #paths: NginxPaths
  readonly #reloadMs: number
  /** output of `nginx -V` */
  #build: string | undefined

  /** @param reloadMs how long to wait for a reload to succeed */
  constructor(paths: NginxPaths, reloadMs = RELOAD_MS) {
    this.#paths = paths
    this.#reloadMs = reloadMs
  }

  /** Process id of nginx's master; null: nginx is not running. */
  masterPid(): number | null {
    let text: string
    try {
      text = readFileSync(this.#pidFile(), 'utf8')
    } catch {
      return null
    }
    const pid = Number.parseInt(text, 10)
    // The pid file of a killed nginx may by now name another process.
    return pid > 1 && commandLineOf(pid).includes('nginx: master process') ? pid : null
  }

  workers(): Worker[] {
    const master = this.masterPid()
    return master === null ? [] : workersOf(master)
  }

  /** Number of old workers that still have clients. @param ignored so many generations of them count as none */
  drainingWorkers(ignored = 0): number {
    const draining = this.workers().filter(worker => worker.isDraining)
    return lingeringGenerations(draining) > ignored ? draining.length : 0
  }

  /**
   * Reloads nginx. Waits until new workers run and no old one accepts connections any more, or until the log shows that
   * nginx has refused its configuration.
   */
  async reload(): Promise<ReloadResult> {
    const master = this.masterPid()
    if (master === null) return { kind: 'stopped' }
    const deadline = performance.now() + this.#reloadMs
    // A reload that is under way may have read older files, and its workers would pass for those of this one.
    while (isBusy(master) && performance.now() < deadline) await sleep(POLL_MS)
    return this.masterPid() === master
      ? this.#signalAndWatch(master, deadline)
      : { kind: 'stopped' }
  }

  async #signalAndWatch(master: number, until: number): Promise<ReloadResult> {
    let deadline = until
    // A worker that has just started still has the master's title.
    const before = new Set(childrenOf(master))
    const logs = openLogsOf(master)
    process.kill(master, 'SIGHUP')
    let error: string | null = null
    let hasNewWorkers = false
    while (performance.now() < deadline) {
      await sleep(POLL_MS)
      if (this.masterPid() !== master) return { kind: 'stopped' }
      const { started, remaining } = acceptingWorkers(master, before)
      hasNewWorkers = started > 0
      if (error === null) {
        error = newErrorsIn(logs, master)
        if (error !== null) deadline = performance.now() + AFTER_ERROR_MS
      }
      // After a refused reload, a new worker only replaces one that has died.
      if (hasNewWorkers && remaining === 0 && !isFinal(error)) return { kind: 'reloaded' }
    }
    // An old worker that hangs, for example in a write to its disk, does not keep the new ones from serving.
    if (hasNewWorkers && error === null) return { kind: 'reloaded' }
    const message =
      newErrorsIn(logs, master) ?? `nginx started no new workers within ${this.#reloadMs} ms`
    return { kind: 'refused', message }
  }

  /** Reloads nginx without waiting for the result. */
  signalReload(): void {
    const master = this.masterPid()
    if (master !== null) process.kill(master, 'SIGHUP')
  }

  /** Runs a task that reloads nginx or replaces its files, while no other process of ours does. */
  async exclusively<Result>(task: () => Promise<Result>): Promise<Result> {
    const lock = await this.#lock()
    try {
      return await task()
    } finally {
      lock?.release()
    }
  }

  /** Null if the lock cannot be had, which must not keep a change from nginx. */
  async #lock(): Promise<FileLock | null> {
    const deadline = performance.now() + LOCK_MS
    try {
      const path = `${this.#pidFile()}.reload`
      // Whoever can read the file can lock it.
      if (!existsSync(path)) closeSync(openSync(path, 'a', 0o600))
      for (; performance.now() < deadline; await sleep(POLL_MS)) {
        const lock = lockFile(path)
        if (lock !== null) return lock
      }
    } catch {
      // The directory of the pid file may exist only while nginx runs.
    }
    return null
  }

  /** From the options, the `pid` directive, or the values with which nginx was built. */
  #pidFile(): string {
    const { pidFile, mainFile, binary, prefix } = this.#paths
    if (pidFile !== null) return pidFile
    const directive = /^(?:[^#\n]*;)?[ \t]*pid[ \t]+["']?([^;"'\s]+)["']?[ \t]*;/m.exec(
      readFileSync(mainFile, 'utf8'),
    )
    const buildOption = (name: string) => {
      this.#build ??= runNginx(binary, ['-V']).text
      return new RegExp(`--${name}=(\\S+)`).exec(this.#build)?.[1]
    }
    const file = directive?.[1] ?? buildOption('pid-path') ?? 'logs/nginx.pid'
    return resolve(prefix ?? buildOption('prefix') ?? '/', file)
  }
}

/** Numbers of new and old workers that accept connections. For about 0.1 s both do. */
function acceptingWorkers(master: number, before: ReadonlySet<number>) {
  const accepting = workersOf(master).filter(worker => !worker.isDraining)
  const remaining = accepting.filter(({ pid }) => before.has(pid)).length
  return { started: accepting.length - remaining, remaining }
}

/** A file that the master has open for writing, and its size before the reload. */
interface Log {
  readonly path: string
  readonly sizeBefore: number
}

function openLogsOf(master: number): Log[] {
  const paths = new Set(openFilesOf(master).values())
  return [...paths].flatMap(path => {
    const stats = path.startsWith('/') ? statSync(path, { throwIfNoEntry: false }) : undefined
    return stats?.isFile() ? [{ path, sizeBefore: stats.size }] : []
  })
}

/** Errors that the master has logged since the reload; null: none. */
function newErrorsIn(logs: readonly Log[], master: number): string | null {
  const lines = logs.flatMap(log => appendedTo(log).split('\n'))
  const ofMaster = lines.filter(line => line.includes(` ${master}#`))
  const errors = ofMaster.filter(line => SEVERE.test(line) && !WORKER_EXITED.test(line))
  return errors.length === 0 ? null : [...new Set(errors.map(withoutTimestamp))].join('\n')
}

/** Whether nginx has given up. It retries if it only could not bind to an address. */
function isFinal(error: string | null): boolean {
  return error !== null && !error.split('\n').every(line => BIND_FAILED.test(line))
}

function withoutTimestamp(line: string): string {
  return line.replace(/^.*?(\[[a-z]+\]) \d+#\d+: /, '$1 ')
}

function appendedTo({ path, sizeBefore }: Log): string {
  try {
    const fd = openSync(path, 'r')
    try {
      const length = Math.min(Math.max(0, fstatSync(fd).size - sizeBefore), LOG_BYTES_MAX)
      const bytes = Buffer.alloc(length)
      return bytes.subarray(0, readSync(fd, bytes, 0, length, sizeBefore)).toString('utf8')
    } finally {
      closeSync(fd)
    }
  } catch {
    return ''
  }
}
