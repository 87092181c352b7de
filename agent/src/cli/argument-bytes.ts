/** Node.js puts U+FFFD in the place of an argument's bytes that are not UTF-8. A command must not store that, or take it for a name. */
import { isUtf8 } from 'node:buffer'
import { readFileSync } from 'node:fs'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'

/** Returns the error for this process's arguments, or null if they have arrived as they were given. */
export function wrongArgumentIn(args: readonly string[]): string | null {
  const at = args.findIndex(text => text.includes('\ufffd'))
  // The user may mean that very character. Only Linux tells.
  if (at === -1 || parsedOrNull(() => isUtf8(readFileSync('/proc/self/cmdline')))) return null
  return `argument ${at + 1} is not UTF-8 text. Convert it with iconv, or give the bytes of a value on stdin: raft-nginx kv set KEY < FILE`
}
