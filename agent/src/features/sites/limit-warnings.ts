/** Warns of a rewrite that leads around the limit of a path. */
import { barePath, covers, pathKey } from '../../model/sites/parts.ts'
import { rewritesTo } from '../../model/sites/rewritten-limits.ts'
import type { Site } from '../../model/sites/site.ts'

export function limitWarnings(site: Site | null): string[] {
  const { paths = [], limits = [] } = site ?? {}
  const limited = [...new Set(limits.map(({ path = '/' }) => path))].filter(path => path !== '/')
  // With limits for both `/login` and `/en/login`, the operator has thought of it.
  const single = limited.filter(path => !limited.some(other => isVariant(path, other)))
  return single.flatMap(path =>
    rewritesTo(path, paths)
      .uncounted.filter(entry => !limited.some(other => covers({ path: other }, barePath(entry))))
      .map(
        entry =>
          `${pathKey(entry)} can be rewritten to ${path}, whose limit does not count such requests. Also limit the path that visitors send, or use a redirect`,
      ),
  )
}

function isVariant(one: string, other: string): boolean {
  return one !== other && (one.endsWith(other) || other.endsWith(one))
}
