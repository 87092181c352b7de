/** Limits see only the URL that the visitor has sent. So the limit of a path also names the paths that are rewritten to it. */
import { targetsOf } from './options/table.ts'
import { barePath, covers, hasMatcher, type SitePath } from './parts.ts'

export interface Source {
  readonly path: string
  readonly exact?: boolean | undefined
}

export interface Rewrites {
  /** what visitors send */
  readonly sources: readonly Source[]
  /** Entries that may lead there too, from paths that a limit cannot name. */
  readonly uncounted: readonly SitePath[]
}

/** With two patterns each, they and the path itself are as many as any limit may have. */
const SOURCES_MAX = 31

/** @param limited the path of a limit */
export function rewritesTo(limited: string, paths: readonly SitePath[]): Rewrites {
  const path = barePath({ path: limited })
  const sources: Source[] = []
  const uncounted: SitePath[] = []
  for (const entry of paths) {
    if (covers({ path }, barePath(entry)) || !mayLeadTo(entry, path)) continue
    const source = sourceOf(entry, path)
    if (source && sources.length < SOURCES_MAX && !hasOtherTargets(source, entry, paths))
      sources.push(source)
    else uncounted.push(entry)
  }
  return { sources, uncounted }
}

function mayLeadTo({ rewrite }: SitePath, path: string): boolean {
  if (rewrite === undefined) return false
  const [fixed = ''] = rewrite.split('$')
  return covers({ path }, fixed) || (fixed !== rewrite && path.startsWith(fixed))
}

/** The part of the entry that is rewritten to this path or below it. Null: it is no path with all below it. */
function sourceOf(entry: SitePath, path: string): Source | null {
  const { rewrite = '', exact } = entry
  // To a limit, `/` means all paths.
  if (hasMatcher(entry) || (exact && entry.path === '/')) return null
  const [fixed = ''] = rewrite.split('$')
  if (fixed === rewrite || fixed.startsWith(`${path}/`)) return { path: barePath(entry), exact }
  if (!rewrite.endsWith('/$1') || rewrite !== `${fixed}$1`) return null
  return { path: `${barePath(entry).replace(/\/$/, '')}/${path.slice(fixed.length)}` }
}

/** Whether a part of the source is not rewritten, and so must not be counted. */
function hasOtherTargets(source: Source, entry: SitePath, paths: readonly SitePath[]): boolean {
  const others = paths.filter(each => each !== entry && targetsOf(each).length > 0)
  return others.some(other =>
    hasMatcher(other)
      ? source.path === '/'
      : covers(entry, barePath(other)) &&
        (covers(source, barePath(other)) || covers(other, source.path)),
  )
}
