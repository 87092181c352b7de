/** How our processes trade memory for speed. */

import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import type { Clock } from './clock.ts'
import { hostMemoryBytes, isSmallHost } from './host-memory.ts'

/** The factor 4, which is the highest that V8 chooses by itself. */
const GROWTH_PERCENT = 300
/** V8 chooses the factor. */
const V8_DEFAULT = 0
/** A larger heap has room for the buffers with any factor, and four times its size would waste memory. */
const SMALL_HEAP_BYTES = 96 * 1024 * 1024
const INTERVAL_MS = 1_000

/** For the agent of an edge or a small host. Without it, glibc keeps freed memory: in one arena for each thread, and in large blocks. */
export const SAVING_ENVIRONMENT = { MALLOC_ARENA_MAX: '1', MALLOC_MMAP_THRESHOLD_: '131072' }

let isSaving = false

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

/** For an edge's agent, and for all our processes on a small host. */
export function keepHeapSmall(): void {
  setFlagsFromString('--optimize-for-size')
  // The young generation would grow to 32 MiB.
  setFlagsFromString('--semi-space-growth-factor=1')
  setFlagsFromString('--heap-growing-percent=8')
}

/**
 * Makes full garbage collections rare while the heap is small, unless the host has little memory. Runs until the process ends.
 *
 * V8 starts one when the heap has grown by a factor of 1.1 to 4. It counts buffers as growth, but ignores them when it
 * chooses the factor. With a heap of 20 MiB and values of 1 KiB, it would pause an agent about once a second.
 */
export function letSmallHeapGrow(clock: Pick<Clock, 'every'>, hostBytes = hostMemoryBytes()): void {
  if (isSmallHost(hostBytes)) {
    keepHeapSmall()
    return
  }
  let percent = V8_DEFAULT
  clock.every(INTERVAL_MS, () => {
    const isSmall = getHeapStatistics().used_heap_size < SMALL_HEAP_BYTES
    const wanted = isSmall ? GROWTH_PERCENT : V8_DEFAULT
    if (wanted === percent) return
    percent = wanted
    setFlagsFromString(`--heap-growing-percent=${percent}`)
  })
}
