/** Keeps the values of `--env-file` out of a state machine's errors, `console` lines and other output. */

import type { Writable } from 'node:stream'
import { inspect } from 'node:util'
import type { Env } from '../../sdk/machine/contract/caller.ts'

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
export function maskWrites(stream: Writable, mask: (text: string) => string): void {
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
