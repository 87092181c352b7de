/** The rules for valid keys. */
import { type Refusal, refuse } from './reply.ts'

const SLASH = 0x2f
const DOT = 0x2e

/** The rules of `checkKey`, except the length, as a pattern for the OpenAPI document. A test compares the two. */
export const KEY_PATTERN = /^(?!(?:[\s\S]*\/)?\.{1,2}(?:\/|$))[^\0]+$/

/**
 * Refuses keys that could not be read back through nginx, which resolves `.` and `..` and rejects NUL.
 * Applies to keys in paths and in bodies. Null if the key is valid.
 */
export function checkKey(key: Uint8Array, bytesMax: number): Refusal | null {
  if (key.length === 0) return refuse(400, 'BAD_KEY', 'the key is empty')
  if (key.length > bytesMax)
    return refuse(400, 'BAD_KEY', `the key exceeds the limit of ${bytesMax} bytes`)
  if (key.includes(0)) return refuse(400, 'BAD_KEY', 'the key contains a NUL byte')
  if (hasDotSegment(key))
    return refuse(400, 'BAD_KEY', 'the key contains the path segment "." or ".."')
  return null
}

/** Whether a segment between slashes is `.` or `..`. */
export function hasDotSegment(path: Uint8Array): boolean {
  if (!path.includes(DOT)) return false
  let start = 0
  for (let at = 0; at <= path.length; at++) {
    if (at < path.length && path[at] !== SLASH) continue
    const length = at - start
    if (length === 1 && path[start] === DOT) return true
    if (length === 2 && path[start] === DOT && path[start + 1] === DOT) return true
    start = at + 1
  }
  return false
}
