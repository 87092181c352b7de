/**
 * Bounds the memory of old workers: those that a reload has replaced, and that stay for WebSockets or downloads.
 * nginx can only give all of them one time limit, in advance. So the compiler ends the oldest itself.
 */

import { availableMemoryBytes, hostMemoryBytes } from '../../../lib/os/host-memory.ts'
import { endOldWorker, memoryOf, servingMemoryOf, timesOf } from '../../../nginx/nginx-processes.ts'
import type { Condition } from '../../../types/gateways/reasons.ts'
import { MIB } from '../../model/sites/sizes.ts'
import { workersRetired } from './messages.ts'

/** nginx has at most 1,024 processes, and its master needs two descriptors for each. */
const OLD_WORKERS_MAX = 256
/** An old worker has this time to finish its ordinary requests. */
export const FINISH_MS = 5_000
/** For so long, the gateway's report tells of a retirement. */
export const NOTICE_MS = 3_600_000
/** Measuring walks all pages of a process. */
const MEASURE_MS = 10_000
/** For the system, the agent, the relay and the compiler. */
const RESERVED_BYTES = 256 * MIB

export interface OldWorker {
  readonly pid: number
  /** ms since boot; tells it from a later process with its id */
  readonly startedAt: number
}

export interface Processes {
  /** Null: there is no such process. */
  startOf(pid: number): number | null
  bytesOf(pid: number): number
  /** Of this master, and of its children that are no old workers. */
  servingBytesOf(master: number): number
  hostBytes(): number
  /** What programs could still get now. */
  availableBytes(): number
  /** @returns whether it was still an old worker of this master, and has got the signal */
  end(master: number, worker: OldWorker): boolean
}

const HOST_PROCESSES: Processes = {
  startOf: pid => timesOf(pid)?.startedAt ?? null,
  bytesOf: memoryOf,
  servingBytesOf: servingMemoryOf,
  hostBytes: hostMemoryBytes,
  availableBytes: availableMemoryBytes,
  end: (master, { pid, startedAt }) => endOldWorker(master, pid, startedAt),
}

/** The oldest workers, without which the others are within the bound. */
export interface Surplus {
  readonly workers: readonly OldWorker[]
  /** when all of them have had time to finish */
  readonly retirableAt: number
  readonly limitMb: number
  /** The host has no memory for a reload while they run. */
  readonly blocksReload: boolean
}

interface Entry extends OldWorker {
  readonly oldSince: number
  bytes: number
  measuredAt: number
  isRetired: boolean
}

/** All times are monotonic, in ms. */
export class OldWorkers {
  readonly #processes: Processes
  #entries = new Map<number, Entry>()
  #serving = { bytes: 0, measuredAt: Number.NEGATIVE_INFINITY }
  #retired: { readonly count: number; readonly at: number; readonly notice: Condition } | null =
    null

  constructor(processes = HOST_PROCESSES) {
    this.#processes = processes
  }

  /** @param pids all old workers of nginx's master */
  update(pids: readonly number[], now: number): void {
    const entries = pids.flatMap(pid => this.#entries.get(pid) ?? this.#newEntry(pid, now) ?? [])
    this.#entries = new Map(entries.map(entry => [entry.pid, entry]))
  }

  /**
   * Null: they are within the bound.
   * @param limitMb missing: see `#bounds`
   * @param share of the bound that they may take
   */
  surplus(master: number, limitMb: number | undefined, now: number, share = 1): Surplus | null {
    const newestFirst = [...this.#entries.values()]
      .filter(({ isRetired }) => !isRetired)
      .sort((a, b) => b.startedAt - a.startedAt)
    if (newestFirst.length === 0) return null
    const oldBytes = newestFirst.reduce((sum, entry) => sum + this.#bytesOf(entry, now), 0)
    const { bound, room } = this.#bounds(master, oldBytes, now)
    const limit = limitMb ?? Math.floor(bound / MIB)
    let bytes = 0
    const workers = newestFirst.filter((entry, at) => {
      bytes += this.#bytesOf(entry, now)
      return bytes > share * limit * MIB || at >= share * OLD_WORKERS_MAX
    })
    if (workers.length === 0) return null
    const retirableAt = Math.max(...workers.map(({ oldSince }) => oldSince)) + FINISH_MS
    return { workers, retirableAt, limitMb: limit, blocksReload: bytes > room }
  }

  /** Ends them, which closes their connections. @returns a line for the log; null: all had exited */
  retire(master: number, { workers, limitMb }: Surplus, now: number): string | null {
    const ended = workers.filter(worker => this.#processes.end(master, worker))
    if (ended.length === 0) return null
    for (const entry of ended.flatMap(({ pid }) => this.#entries.get(pid) ?? []))
      entry.isRetired = true
    const earlier = this.notice(now) === null ? 0 : (this.#retired?.count ?? 0)
    const count = earlier + ended.length
    const bound = `${limitMb} MiB or ${OLD_WORKERS_MAX} processes`
    this.#retired = { count, at: now, notice: workersRetired(count, bound, new Date()) }
    const pids = ended.map(({ pid }) => pid).join(', ')
    return `retired old workers of nginx (${pids}) and closed their connections: old workers had exceeded ${bound}. See the setting rules.old_workers_mb`
  }

  /** For the gateway's report. */
  notice(now: number): Condition | null {
    return this.#retired && now - this.#retired.at < NOTICE_MS ? this.#retired.notice : null
  }

  /**
   * By default, old workers get a quarter of the memory of this host or container, or what a reload leaves of it if that is less.
   * While more is free in fact, they get up to half.
   * @returns `room`: what they may take if a reload is to succeed
   */
  #bounds(master: number, oldBytes: number, now: number): { bound: number; room: number } {
    const hostBytes = this.#processes.hostBytes()
    const serving = this.#servingBytes(master, now)
    // During a reload, nginx has its configuration and its processes twice.
    const planned = Math.max(0, hostBytes - RESERVED_BYTES - 2 * serving)
    const free = oldBytes + this.#processes.availableBytes() - 2 * serving - hostBytes / 8
    return {
      bound: Math.max(Math.min(hostBytes / 4, planned), Math.min(hostBytes / 2, free)),
      room: Math.max(planned, free),
    }
  }

  #newEntry(pid: number, now: number): Entry | null {
    const startedAt = this.#processes.startOf(pid)
    if (startedAt === null) return null
    const measuredAt = Number.NEGATIVE_INFINITY
    return { pid, startedAt, oldSince: now, bytes: 0, measuredAt, isRetired: false }
  }

  #bytesOf(entry: Entry, now: number): number {
    if (now - entry.measuredAt >= MEASURE_MS) {
      entry.bytes = this.#processes.bytesOf(entry.pid)
      entry.measuredAt = now
    }
    return entry.bytes
  }

  #servingBytes(master: number, now: number): number {
    if (now - this.#serving.measuredAt >= MEASURE_MS)
      this.#serving = { bytes: this.#processes.servingBytesOf(master), measuredAt: now }
    return this.#serving.bytes
  }
}
