/** Warns of a rewrite that leads around the limit of a path. Limits see only the URL that the visitor has sent. */
import { barePath, covers, pathKey, type SitePath } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'

export function limitWarnings(site: Site | null): string[] {
  const { paths = [], limits = [] } = site ?? {}
  const limited = [...new Set(limits.map(({ path = '/' }) => path))].filter(path => path !== '/')
  // With limits for both `/login` and `/en/login`, the operator has thought of it.
  const single = limited.filter(path => !limited.some(other => isVariant(path, other)))
  return paths
    .filter(entry => !limited.some(path => covers({ path }, barePath(entry))))
    .flatMap(entry =>
      single
        .filter(path => mayLeadTo(entry, path))
        .map(
          path =>
            `${pathKey(entry)} can be rewritten to ${path}, whose limit does not count such requests. Also limit the path that visitors send, or use a redirect`,
        ),
    )
}

function isVariant(one: string, other: string): boolean {
  return one !== other && (one.endsWith(other) || other.endsWith(one))
}

function mayLeadTo({ rewrite }: SitePath, path: string): boolean {
  if (rewrite === undefined) return false
  const [fixed = ''] = rewrite.split('$')
  return covers({ path }, fixed) || (fixed !== rewrite && path.startsWith(fixed))
}
