/**
 * Reloads the nginx on this host, and finds out whether the reload succeeded.
 *
 * nginx does not report whether a reload has succeeded. This file therefore watches the master's log for errors, and
 * its child processes until new workers have replaced the old ones. It reads both from /proc.
 */

import { closeSync, existsSync, openSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type FileLock, lockFile } from '../lib/os/file-lock.ts'
import { readOrEmpty } from '../lib/os/quiet-reads.ts'
import { pollUntil } from '../lib/os/wait.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { named, parseDirectives, unescaped } from './config/syntax.ts'
import { mainArguments } from './config-files.ts'
import { testInPlace } from './mirrored-test.ts'
import { buildOption, type NginxPaths, runNginx } from './nginx-binary.ts'
import {
  childrenOf,
  commandLineOf,
  isBusy,
  lingeringGenerations,
  timesOf,
  type Worker,
  workersOf,
} from './nginx-processes.ts'
import { ReloadErrors } from './reload-errors.ts'

export type { NginxPaths }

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
/** nginx retries after this error. */
const BIND_FAILED = /bind\(\)/

export class NginxControl {
  readonly #paths: NginxPaths
  readonly #reloadMs: number
  /** output of `nginx -V` */
  #build: string | undefined
  /** The master that a pid file has named last. */
  #known: { readonly pid: number; readonly startedAt: number | undefined } | null = null

  /** @param reloadMs how long to wait for a reload to succeed */
  constructor(paths: NginxPaths, reloadMs = RELOAD_MS) {
    this.#paths = paths
    this.#reloadMs = reloadMs
  }

  /** Process id of nginx's master; null: nginx is not running. A master stays known when the `pid` directive changes. */
  masterPid(): number | null {
    const file = parsedOrNull(() => this.#pidFile())
    const pid = file === null ? null : masterIn(file)
    if (pid !== null) {
      if (pid !== this.#known?.pid) this.#known = { pid, startedAt: timesOf(pid)?.startedAt }
      return pid
    }
    const known = this.#known
    // In a binary upgrade, the old master renames the file.
    if (known === null || existsSync(`${file}.oldbin`)) return null
    const isSame = isMaster(known.pid) && timesOf(known.pid)?.startedAt === known.startedAt
    return isSame ? known.pid : null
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
    await pollUntil(() => !isBusy(master), { timeoutMs: this.#reloadMs, pollMs: POLL_MS })
    if (this.masterPid() !== master) return { kind: 'stopped' }
    const result = await this.#signalAndWatch(master, deadline)
    this.#restorePidFile()
    return result
  }

  /**
   * If `pid` has changed, nginx writes the new file and deletes the old one, even if the reload then fails. That leaves no file
   * if both are the same, as `/run/nginx.pid` and `/var/run/nginx.pid` are, and nobody could reload or stop nginx.
   */
  #restorePidFile(): void {
    const master = this.masterPid()
    if (master === null) return
    try {
      if (masterIn(this.#pidFile()) === null) writeFileSync(this.#pidFile(), `${master}\n`)
    } catch {
      // The directory may be missing, for which nginx has refused the reload.
    }
  }

  async #signalAndWatch(master: number, until: number): Promise<ReloadResult> {
    let deadline = until
    // A worker that has just started still has the master's title.
    const before = new Set(childrenOf(master))
    const errors = new ReloadErrors(master, this.#errorLogs())
    process.kill(master, 'SIGHUP')
    let error: string | null = null
    let hasNewWorkers = false
    while (performance.now() < deadline) {
      await sleep(POLL_MS)
      if (this.masterPid() !== master) return { kind: 'stopped' }
      const { started, remaining } = acceptingWorkers(master, before)
      hasNewWorkers = started > 0
      if (error === null) {
        error = errors.inFiles()
        if (error !== null) deadline = performance.now() + AFTER_ERROR_MS
      }
      // After a refused reload, a new worker only replaces one that has died.
      if (hasNewWorkers && remaining === 0 && !isFinal(error)) return { kind: 'reloaded' }
    }
    // An old worker that hangs, for example in a write to its disk, does not keep the new ones from serving.
    if (hasNewWorkers && error === null) return { kind: 'reloaded' }
    const message =
      errors.inFiles() ??
      (await errors.elsewhere(() => testInPlace(this.#paths, '-T', RELOAD_MS))) ??
      `nginx started no new workers within ${this.#reloadMs} ms, and has logged no reason in a file or in the journal: see where "error_log" in ${this.#paths.mainFile} leads`
    return { kind: 'refused', message }
  }

  /** Reloads nginx without waiting for the result. */
  signalReload(): void {
    const master = this.masterPid()
    this.#restorePidFile()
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
    try {
      const path = `${this.#pidFile()}.reload`
      // Whoever can read the file can lock it.
      if (!existsSync(path)) closeSync(openSync(path, 'a', 0o600))
      return await pollUntil(() => lockFile(path), { timeoutMs: LOCK_MS, pollMs: POLL_MS })
    } catch {
      // The directory of the pid file may exist only while nginx runs.
      return null
    }
  }

  /** The files that the main file names for the master's errors. */
  #errorLogs(): string[] {
    const main = parseDirectives(readOrEmpty(this.#paths.mainFile))
    return named(main, 'error_log')
      .map(({ args: [file = ''] }) => unescaped(file))
      .filter(file => !/^(?:stderr$|syslog:|memory:)/.test(file))
      .map(file => this.pathOf(file))
  }

  /** Resolves a name as nginx does for all but its configuration files: against its prefix. */
  pathOf(name: string): string {
    return resolve(this.#paths.prefix ?? this.#buildOption('prefix') ?? '/', name)
  }

  #buildOption(name: string): string | undefined {
    this.#build ??= runNginx(this.#paths.binary, ['-V']).text
    return buildOption(this.#build, name)
  }

  /** From the options, the `pid` directive, or the values with which nginx was built. */
  #pidFile(): string {
    const { pidFile, mainFile } = this.#paths
    if (pidFile !== null) return pidFile
    const [configured] = mainArguments(mainFile, 'pid') ?? []
    return this.pathOf(configured ?? this.#buildOption('pid-path') ?? 'logs/nginx.pid')
  }
}

function masterIn(pidFile: string): number | null {
  const pid = Number.parseInt(readOrEmpty(pidFile), 10)
  // The pid file of a killed nginx may by now name another process.
  return pid > 1 && isMaster(pid) ? pid : null
}

function isMaster(pid: number): boolean {
  return commandLineOf(pid).includes('nginx: master process')
}

/** Numbers of new and old workers that accept connections. For about 0.1 s both do. */
function acceptingWorkers(master: number, before: ReadonlySet<number>) {
  const accepting = workersOf(master).filter(worker => !worker.isDraining)
  const remaining = accepting.filter(({ pid }) => before.has(pid)).length
  return { started: accepting.length - remaining, remaining }
}

/** Whether nginx has given up. It retries if it only could not bind to an address. */
function isFinal(error: string | null): boolean {
  return error !== null && !error.split('\n').every(line => BIND_FAILED.test(line))
}
