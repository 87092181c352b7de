/** How our processes trade memory for speed. */

import { type EventLoopUtilization, performance } from 'node:perf_hooks'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import type { Clock } from './clock.ts'
import { hostMemoryBytes, isSmallHost } from './host-memory.ts'

interface Growth {
  /** by which the old generation grows between two full collections */
  readonly percent: number
  /** 1 keeps the young generation at its size, or lets it shrink. With 2 it soon has 32 MiB */
  readonly youngFactor: 1 | 2
}

/** 300 is the most that V8 chooses by itself. */
const GROWTH_PERCENT = { smallHost: 8, calm: 40, busy: 300 }
/** V8 chooses the factor. */
const V8_DEFAULT = 0
/** A larger heap has room for the buffers with any factor, and four times its size would waste memory. */
const SMALL_HEAP_BYTES = 96 * 1024 * 1024
const TICK_MS = 1_000
/** A store is busy if its event loop has worked for this share of one of the last `BUSY_TICKS` ticks. */
const BUSY_SHARE = 0.25
const BUSY_TICKS = 30

/** For the agent of an edge or a small host. Without it, glibc keeps freed memory: in one arena for each thread, and in large blocks. */
export const SAVING_ENVIRONMENT = { MALLOC_ARENA_MAX: '1', MALLOC_MMAP_THRESHOLD_: '131072' }

let isSaving = false
let growth: Growth | null = null

/** Work that would have a lasting thread, of some 7 MB, is then done in the main one. A slow disk holds the agent up for that time. */
export function isSavingMemory(): boolean {
  return isSaving
}

/** For an edge: it runs on many small hosts, nginx serves its sites, and no election depends on its timing. */
export function saveMemory(): void {
  isSaving = true
  keepHeapSmall()
  // Each flag saves about 2 MiB: the first frees half-empty heap pages, the second makes the optimising compiler use less.
  setFlagsFromString('--compact-on-every-full-gc')
  setFlagsFromString('--no-turbo-inlining')
}

/**
 * For an edge's agent, the compiler, and all our processes on a small host.
 * @param hostBytes if given, a larger host allows the old generation more growth
 */
export function keepHeapSmall(hostBytes = 0): void {
  setFlagsFromString('--optimize-for-size')
  const percent = GROWTH_PERCENT[isSmallHost(hostBytes) ? 'smallHost' : 'calm']
  setGrowth({ percent, youngFactor: 1 })
}

/**
 * For the site manager. Its young generation may grow: with a small one, a health check takes half as much CPU time again.
 * To be called when its code is loaded, because V8 rejects the code cache under other flags.
 */
export function limitHeapGrowth(hostBytes = hostMemoryBytes()): void {
  if (isSmallHost(hostBytes)) keepHeapSmall()
  else setGrowth({ percent: GROWTH_PERCENT.calm, youngFactor: 2 })
}

/**
 * For the store: makes garbage collections rare while it is busy, unless the host has little memory. Runs until the process ends.
 *
 * V8 starts a full one when the heap has grown by a factor of 1.1 to 4. It counts buffers as growth, but ignores them when it
 * chooses the factor. With a heap of 20 MiB and values of 1 KiB, it would pause a busy store about once a second.
 * @param busyShare of the time since its last call
 */
export function growHeapWhileBusy(
  clock: Pick<Clock, 'every'>,
  hostBytes = hostMemoryBytes(),
  busyShare = eventLoopMeter(),
): void {
  if (isSmallHost(hostBytes)) {
    keepHeapSmall()
    return
  }
  let calmTicks = BUSY_TICKS
  clock.every(TICK_MS, () => {
    calmTicks = busyShare() > BUSY_SHARE ? 0 : calmTicks + 1
    const isBusy = calmTicks < BUSY_TICKS
    const isSmall = getHeapStatistics().used_heap_size < SMALL_HEAP_BYTES
    const percent = isSmall ? GROWTH_PERCENT[isBusy ? 'busy' : 'calm'] : V8_DEFAULT
    setGrowth({ percent, youngFactor: isBusy ? 2 : 1 })
  })
}

/** The first reading is 0: it would show the start of the process. */
function eventLoopMeter(): () => number {
  let last: EventLoopUtilization | null = null
  return () => {
    const now = performance.eventLoopUtilization()
    const { utilization } = performance.eventLoopUtilization(now, last ?? now)
    last = now
    return utilization || 0
  }
}

function setGrowth(wanted: Growth): void {
  // The start of each thread sets the young generation's factor back to 2, for the whole process.
  if (growth === null) process.on('worker', worker => worker.once('online', applyGrowth))
  growth = wanted
  applyGrowth()
}

function applyGrowth(): void {
  setFlagsFromString(`--heap-growing-percent=${growth?.percent}`)
  setFlagsFromString(`--semi-space-growth-factor=${growth?.youngFactor}`)
}
