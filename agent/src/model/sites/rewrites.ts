/** Internal rewrites. nginx and `explain` use the same expressions. */
import { checkExpression } from '../expressions/expression.ts'
import { covers, hasMatcher, type SiteLocation } from './parts.ts'
import { matchOf } from './patterns.ts'

const CAPTURE = /\$([1-9])/g

/** nginx does not normalise a rewritten path, so a capture could lead out of a directory, or around a path's access. */
export const UNSAFE_PATH = String.raw`[/\\]\.\.?(?:[/\\;]|$)|//|[\x00-\x1f\x7f]`

/** How many a rewrite may use: the groups of a pattern, or the rest of a path. */
export function capturesOf(entry: SiteLocation): number {
  if (entry.pattern !== undefined) return checkExpression(entry.pattern)
  return entry.exact || hasMatcher(entry) ? 0 : 1
}

export function highestCapture(rewrite: string): number {
  return Math.max(0, ...[...rewrite.matchAll(CAPTURE)].map(([, number]) => Number(number)))
}

/** @param entry that has the rewrite @param path that it covers */
export function rewrittenPath(entry: SiteLocation, path: Buffer): Buffer {
  const { rewrite = '', path: prefix = '' } = entry
  const rest = path.subarray(Buffer.byteLength(prefix)).toString('latin1').replace(/^\//, '')
  const captures = hasMatcher(entry) ? (matchOf(entry, path) ?? []) : ['', rest]
  const bytes = Buffer.from(rewrite).toString('latin1')
  return Buffer.from(
    bytes.replace(CAPTURE, (_, number) => captures[Number(number)] ?? ''),
    'latin1',
  )
}

/** A path that the rewrite could give. */
export function examplePath(rewrite: string): Buffer {
  return Buffer.from(rewrite.replace(CAPTURE, 'x'))
}

/** The internal paths that this rewrite must not reach: the visitor would choose them by a capture, and not the operator. */
export function closedPaths<Own extends SiteLocation>(
  rewrite: string,
  locations: readonly Own[],
): Own[] {
  const start = rewrite.indexOf('$')
  if (start < 0) return []
  const fixed = rewrite.slice(0, start)
  return locations.filter(
    each =>
      each.internal &&
      !hasMatcher(each) &&
      each.path?.startsWith(fixed) &&
      !covers(each, `${fixed}x`),
  )
}
