/**
 * Renders purges into the static configuration. A site with a cache has a `map` of the purges that
 * concern it, the newest first. Its value, `$raft_purge`, is the cache generation and the id of the
 * purge. Where it is empty, as in the operator's servers, a script finds the generation
 * (njs/src/rules/handlers/generation.ts).
 */
import {
  comment,
  type Directive,
  entry,
  jsVar,
  map,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { literal } from '../../../compiler/output/tables.ts'
import { text, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import { gateOf } from '../../../compiler/rules/path-gate.ts'
import type { CommonFields } from '../../../model/rules/api-types.ts'
import {
  type CompiledSite,
  type NativePart,
  type SiteNeeds,
  type Trigger,
  WORD_BYTES_MAX,
} from '../../../model/rules/compiled.ts'
import { SiteReach } from '../../../model/rules/site-reach.ts'
import { patternOf } from '../pattern-compiler.ts'
import { patternTrigger } from './pattern-triggers.ts'

interface Rule extends CommonFields {
  readonly generation: number
}

interface Purge extends Trigger {
  readonly id: string
  readonly rule: Rule
}

/**
 * The number of lines is limited, because each request is compared with every line. Older purges
 * share one line, and their URLs run the script.
 */
const LINES_MAX = 32
/**
 * The number of maps is limited, because each is an nginx variable. Further sites run the script.
 */
const MAPS_MAX = 200
const ID_BYTES_MAX = 200
/** Matches a path with a query, or with bytes that are not UTF-8. */
const NEEDS_SCRIPT = /\?|%EF%BF%BD/
const NOT_PURGED = 'none'
const ANY_HOST = '[^/]*'
const BY_SCRIPT = verbatim('')
const NOTE = comment('The newest purge of this URL is a part of the cache key.')

/**
 * @param rules the purges of URLs
 * @param hasTags whether any tag is purged. The script then runs in all caches, because it
 * remembers each page's tags
 */
export function nativePurges(rules: ReadonlyMap<string, Rule>, hasTags: boolean): NativePart {
  const reach = new SiteReach(
    Array.from(rules, ([id, rule]): Purge => ({ ...patternTrigger(id, rule), id, rule })),
  )
  const generation = map('$raft_purge', 'rn_pg', [
    entry(NOT_PURGED, '0.0'),
    entry('~^(\\S+) (?<raft_purged>.*)', '$1'),
    entry('default', '$rn_jg'),
  ])
  return {
    http: [jsVar('raft_purge'), rules.size > 0 || hasTags ? generation : jsVar('rn_pg', '0.0')],
    ofSites: sites => (hasTags ? [] : needsOf(sites, reach)),
  }
}

function needsOf(sites: readonly CompiledSite[], reach: SiteReach<Purge>): SiteNeeds[] {
  const maps = new Map<string, Value>()
  const purgeOf = (site: CompiledSite): Value => {
    if (!reach.concerns(site)) return verbatim(NOT_PURGED)
    const lines = linesOf(reach.triggersOf(site))
    const content = JSON.stringify(lines)
    if (!maps.has(content) && maps.size < MAPS_MAX) {
      const name = `raft_purges${maps.size + 1}`
      // nginx caches the map's value, so it stays the value for the path that the visitor asked
      // for.
      maps.set(content, variable(name, [map('$host$uri', name, lines)]))
    }
    return maps.get(content) ?? BY_SCRIPT
  }
  return sites.map(site => ({
    directives: site.hasCache ? [NOTE, set('raft_purge', purgeOf(site))] : [],
  }))
}

function linesOf(purges: readonly Purge[]): Statements {
  const sorted = purges.toSorted(byPrecedence)
  const older = sorted.slice(LINES_MAX).map(startOf)
  const gate = gateOf(older, WORD_BYTES_MAX).slice('^'.length)
  return [
    // The script merges slashes.
    entry('~//', BY_SCRIPT),
    ...sorted.slice(0, LINES_MAX).map(lineOf),
    ...when(older.length > 0, entry(`~^${ANY_HOST}${gate}`, BY_SCRIPT)),
    entry('default', NOT_PURGED),
  ]
}

/**
 * Sorts the newest purges first. Count-only purges come before all others, because the script
 * counts their hits.
 */
function byPrecedence({ rule: a, id }: Purge, { rule: b, id: other }: Purge): number {
  const byCounting = Number(b.dryRun ?? false) - Number(a.dryRun ?? false)
  return byCounting || b.generation - a.generation || (id < other ? -1 : 1)
}

function lineOf(purge: Purge): Directive {
  const { id, rule, host } = purge
  const { type, text: path } = patternOf(id, rule)
  const ofHost = host === undefined ? ANY_HOST : literal(host)
  const start = Buffer.from(startOf(purge))
  if (type === 'expression' || rule.dryRun || NEEDS_SCRIPT.test(path) || id.length > ID_BYTES_MAX)
    return entry(`~*^${ofHost}${literal(start.subarray(0, ID_BYTES_MAX))}`, BY_SCRIPT)
  const end = type === 'exact' ? '\\z' : ''
  return entry(`~^${ofHost}${literal(start)}${end}`, text(`${rule.generation}.0 ${id}`))
}

/** Returns a prefix that every path of the purge has. */
function startOf({ path }: Purge): string {
  return path === undefined || path.type === 'part' ? '/' : (path.text.split('\ufffd')[0] ?? '/')
}
