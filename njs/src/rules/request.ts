/** The parts of a request that rules read, and what a pattern has matched of them. */
import type { PatternEntry } from '../../../agent/src/types/njs-types.ts'

/** The path as rules see it: decoded, without `.` and `..`, and with single slashes even if `merge_slashes` is off. */
export function pathOf(r: NginxHTTPRequest): string {
  // Before njs 0.8.5, an expression would take each byte of `r.uri` for a character.
  const path = njs.version_number < 0x805 ? (r.rawVariables.uri as Buffer).toString() : r.uri
  return path.indexOf('//') < 0 ? path : path.replace(/\/+/g, '/')
}

/** The entry of a rule whose pattern matches the request, and what its expression has found. */
export type Match<Action> = [...PatternEntry<Action>, found?: RegExpExecArray | null]

export function encodePath(path: string): string {
  const encoded = encodeURI(path)
  if (encoded.indexOf('?') < 0 && encoded.indexOf('#') < 0) return encoded
  return encoded.replace(/[?#]/g, mark => encodeURIComponent(mark))
}
