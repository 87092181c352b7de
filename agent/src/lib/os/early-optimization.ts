/**
 * V8 optimises a function after some thousand calls. Much of a write's path runs once for each batch, so a store that is mostly
 * idle would serve its bursts with unoptimised code, which takes twice the CPU time.
 */

import { setFlagsFromString } from 'node:v8'
import type { Clock } from './clock.ts'

/** Bytes of bytecode that a function executes between two of V8's checks; the default is 67,584. */
const INTERRUPT_BUDGET = 6_000
/** An agent that has applied fewer entries since its start serves no store. Optimising its timers would double its CPU time. */
const ENTRIES_OF_A_STORE = 100
const CHECK_MS = 250

/** Calls `optimize` once the node has applied enough entries. */
export function whenStoreIsUsed(
  clock: Pick<Clock, 'every'>,
  appliedIndex: () => number,
  optimize: () => void,
): void {
  const first = appliedIndex()
  const cancel = clock.every(CHECK_MS, () => {
    if (appliedIndex() - first < ENTRIES_OF_A_STORE) return
    cancel()
    optimize()
  })
}

/** To be called after the start, whose code does not run again. Only the V8 of Node 20 has this flag. */
export function optimizeEarly(): void {
  if (process.versions.v8.startsWith('11.'))
    setFlagsFromString(`--interrupt-budget=${INTERRUPT_BUDGET}`)
}
