/** Gives a state machine's secrets to its libraries, and keeps them out of its output. */

import type { Writable } from 'node:stream'
import { inspect } from 'node:util'
import { MACHINE_MARK } from '../../lib/os/process-sockets.ts'
import type { Env } from '../../sdk/machine/contract/caller.ts'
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

/** Shorter values, such as `true` or a port, occur in any text. */
const MASKED_CHARS_MIN = 6
const MASK = '[secret]'

export function maskOf(env: Env): (text: string) => string {
  // `console.log` prints each line of a value by itself.
  const forms = Object.values(env)
    .flatMap((value = '') => [value, ...value.split(/[\r\n]/)])
    .map(part => part.trim())
    .filter(part => part.length >= MASKED_CHARS_MIN)
    .flatMap(spellingsOf)
  // One value may contain another.
  const longestFirst = [...new Set(forms)].sort((a, b) => b.length - a.length)
  return text =>
    longestFirst.reduce((parts, form) => parts.flatMap(part => part.split(form)), [text]).join(MASK)
}

/** Masks each write to this stream by itself. */
function maskWrites(stream: Writable, mask: (text: string) => string): void {
  const write = stream.write
  stream.write = (chunk: unknown, ...rest: unknown[]) => {
    const text = chunk instanceof Uint8Array ? Buffer.from(chunk).toString() : chunk
    const masked = typeof text === 'string' ? mask(text) : text
    return Reflect.apply(write, stream, [masked === text ? chunk : masked, ...rest])
  }
}

function spellingsOf(value: string): string[] {
  return [
    value,
    JSON.stringify(value).slice(1, -1),
    inspect(value).slice(1, -1),
    // This throws for half a surrogate pair, which `Buffer` replaces.
    encodeURIComponent(Buffer.from(value).toString()),
    String(new URLSearchParams({ '': value })).slice(1),
  ]
}
