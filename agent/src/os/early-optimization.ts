/**
 * V8 optimises a function after some thousand calls. Much of a write's path runs once for each batch, so a store that is mostly
 * idle would serve its bursts with unoptimised code, which takes twice the CPU time.
 */

import { setFlagsFromString } from 'node:v8'

/** Bytes of bytecode that a function executes between two of V8's checks; the default is 67,584. */
const INTERRUPT_BUDGET = 6_000

/** To be called after the start, whose code does not run again. Only the V8 of Node 20 has this flag. */
export function optimizeEarly(): void {
  if (process.versions.v8.startsWith('11.'))
    setFlagsFromString(`--interrupt-budget=${INTERRUPT_BUDGET}`)
}
