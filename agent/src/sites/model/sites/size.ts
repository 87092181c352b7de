/**
 * Each part of a site has its limit, but the parts multiply: every path repeats the headers around it, and every suffix is repeated
 * in each path. These limits bound the products. They apply to new versions only, and need neither to resolve nor to render a site.
 */
import { thousands } from '../../../lib/pure/format.ts'
import { prefixesFor } from './locations.ts'
import type { Fields } from './options/option.ts'
import { OPTIONS } from './options/table.ts'
import { barePath, covers, hasMatcher, locationsOf, type SpecPath } from './parts.ts'
import { analysisStepsOf } from './patterns.ts'
import type { SiteSpec } from './site.ts'

const REPEATED_BYTES_MAX = 4_000_000
/** What a line of the configuration takes besides the header's name and value. */
const LINE_BYTES = 100
/** Every agent analyses the patterns in one go: some tens of milliseconds. */
const PATTERN_STEPS_MAX = 25_000
/** Hashing one takes some milliseconds. */
const PASSWORDS_MAX = 2_000
/** nginx removes each spelling of a request header, unless they are more: see render/request-headers.ts. */
const SPELLINGS_MAX = 16
/** Within all three, rendering a site takes some tens of milliseconds. */
const SMALL = { locations: 16, repeatedBytes: 40_000, locationsTimesChars: 60_000 }

/** The options that a path adds to. */
const MERGED = [...OPTIONS].flatMap(([name, { merge }]) => (merge ? name : []))

/** Null if the site is within these limits. */
export function sizeFault(site: SiteSpec): string | null {
  const passwords = sum(
    locationsOf(site),
    ([, { access }]) => Object.keys(access?.passwords ?? {}).length,
  )
  if (passwords > PASSWORDS_MAX)
    return `it has more than ${thousands(PASSWORDS_MAX)} passwords: give their hashes instead`
  if (sum(site.paths ?? [], analysisStepsOf) > PATTERN_STEPS_MAX)
    return 'its patterns are too large together: use fewer alternatives, and + in place of counts in { }'
  const { repeatedBytes } = productsOf(site)
  if (repeatedBytes <= REPEATED_BYTES_MAX) return null
  return `its headers would take ${megabytes(repeatedBytes)}, because nginx repeats them for each path, suffix and pattern; the limit is ${megabytes(REPEATED_BYTES_MAX)}. Set them only on the paths that need them`
}

/** Whether an agent may render the site in its own thread. */
export function isSmall(site: SiteSpec): boolean {
  const { locations, repeatedBytes } = productsOf(site)
  return (
    locations <= SMALL.locations &&
    repeatedBytes <= SMALL.repeatedBytes &&
    locations * JSON.stringify(site).length <= SMALL.locationsTimesChars
  )
}

export function megabytes(bytes: number): string {
  return `${Math.ceil(bytes / 100_000) / 10} MB`
}

function productsOf(site: SiteSpec): { locations: number; repeatedBytes: number } {
  const { paths: entries = [] } = site
  const ofSite = bytesOf(site)
  const prefixes = entries
    .filter(each => !each.exact && !hasMatcher(each))
    .map(each => [each, bytesOf(each)] as const)
  const inherited = new Map<string, number>()
  const inheritedAt = (path: string): number => {
    const bytes =
      inherited.get(path) ?? ofSite + sum(prefixes, ([each, own]) => (covers(each, path) ? own : 0))
    inherited.set(path, bytes)
    return bytes
  }
  const sizesOf = (entry: SpecPath): number[] => {
    if (!entry.exact && !hasMatcher(entry)) return [inheritedAt(barePath(entry))]
    const own = bytesOf(entry)
    const paths = hasMatcher(entry) ? prefixesFor(entry, entries) : [entry.path]
    return paths.map(path => inheritedAt(path) + own)
  }
  const sizes = [ofSite, ...entries.flatMap(sizesOf)]
  return { locations: sizes.length, repeatedBytes: sum(sizes, bytes => bytes) }
}

function bytesOf(location: Fields): number {
  const linesOf = (option: string, name: string): number =>
    option.startsWith('requestHeaders')
      ? Math.min(SPELLINGS_MAX, 2 ** (name.split(/[-_]/).length - 1))
      : 1
  return sum(MERGED, option =>
    sum(
      Object.entries(location[option] ?? {}),
      ([name, value]) => `${name}${value}`.length + LINE_BYTES * linesOf(option, name),
    ),
  )
}

function sum<Item>(items: readonly Item[], numberFor: (item: Item) => number): number {
  return items.reduce((total, item) => total + numberFor(item), 0)
}
