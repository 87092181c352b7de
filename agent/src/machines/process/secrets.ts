/** Gives a state machine's secrets to its libraries, and keeps them out of its output. */

import { MACHINE_MARK } from '../../lib/os/process-sockets.ts'
import type { Env } from '../../sdk/machine/contract/caller.ts'
import { maskOf, maskWrites } from './mask.ts'
import { output } from './output.ts'

/** The agent sets these, and no secret replaces them. */
const FIXED = ['NODE_ENV', 'TMPDIR', 'TZ', 'LC_ALL', MACHINE_MARK]

/**
 * Call it before any code of the machine. The process has started by then, so `/proc/PID/environ` has no secret, and a secret such
 * as `LD_PRELOAD` or `NODE_OPTIONS` cannot affect the start of the sandbox.
 */
export function adoptSecrets(secrets: Env): void {
  output.mask = maskOf(secrets)
  // These go to the agent's log.
  if (Object.keys(secrets).length > 0)
    for (const stream of [process.stdout, process.stderr]) maskWrites(stream, output.mask)
  for (const [name, value] of Object.entries(secrets))
    if (!FIXED.includes(name)) process.env[name] = value
}
