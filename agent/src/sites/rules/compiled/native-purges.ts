/**
 * Renders the rules of `raft-nginx purge` into nginx's static configuration. A purge deletes no
 * file. It gives its URLs a new cache generation, a number that is part of the cache key. Each site
 * with a cache gets a `map` of the purges that concern it, the newest first:
 *
 *     map $host$uri $raft_purges1 {
 *       "~^shop\.example/img/" "17.0 shop.example/img/*";
 *       default none;
 *     }
 *
 * The site copies the map's value into `$raft_purge`. The value is the cache generation and the id
 * of the newest purge, or `none` if the URL was never purged. If the value is empty, as in the
 * operator's own servers, an njs script finds the generation
 * (njs/src/rules/handlers/generation.ts). In all cases, the generation ends up in `$rn_pg`.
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
} from '../../compiler/output/directives.ts'
import { literal } from '../../compiler/output/tables.ts'
import { text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { gateOf } from '../../compiler/rules/triggers.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import {
  type CompiledSite,
  type NativePart,
  type SiteNeeds,
  type Trigger,
  WORD_BYTES_MAX,
} from '../../model/rules/compiled.ts'
import { SiteReach } from '../../model/rules/site-reach.ts'
import { patternTrigger, storedRulePattern } from '../pattern-compiler.ts'

interface Rule extends CommonFields {
  readonly generation: number
}

/** A purge with its `Trigger`: the host and the path that describe the requests it can match. */
interface Purge extends Trigger {
  readonly id: string
  readonly rule: Rule
}

/**
 * The number of lines in a map is limited, because each request is compared with every line. If a
 * site has more purges, the older ones are merged into one extra line. For the URLs that match that
 * line, the script finds the generation.
 */
const LINES_MAX = 32
/**
 * The number of maps is limited, because each needs an nginx variable. A site that gets no map runs
 * the script.
 */
const MAPS_MAX = 200
const ID_BYTES_MAX = 200
/** Matches a path that a map cannot compare: one with a query, or with bytes that are not UTF-8. */
const NEEDS_SCRIPT = /\?|%EF%BF%BD/
const NOT_PURGED = 'none'
const ANY_HOST = '[^/]*'
/** The empty value, which makes the script find the generation. */
const BY_SCRIPT = verbatim('')
const DIRECTIVE_COMMENT = comment('The newest purge of this URL is a part of the cache key.')

/**
 * Returns the directives for the http level, and those for each site.
 * @param rules the purges of URLs
 * @param hasTags whether any tag is purged. Only the script knows each page's tags, so it then runs
 * for every cached request
 */
export function nativePurges(rules: ReadonlyMap<string, Rule>, hasTags: boolean): NativePart {
  // `reach` tells which purges can match the requests of a site.
  const reach = new SiteReach(
    Array.from(rules, ([id, rule]): Purge => ({ ...patternTrigger(id, rule), id, rule })),
  )

  // `0.0` is the cache generation of a URL that was never purged. `$rn_jg` calls the script.
  const generationMap = map('$raft_purge', 'rn_pg', [
    entry(NOT_PURGED, '0.0'),
    entry('~^(\\S+) (?<raft_purged>.*)', '$1'),
    entry('default', '$rn_jg'),
  ])
  return {
    http: [jsVar('raft_purge'), rules.size > 0 || hasTags ? generationMap : jsVar('rn_pg', '0.0')],
    ofSites: sites => (hasTags ? [] : siteDirectives(sites, reach)),
  }
}

/** Returns the `set $raft_purge` line of each site. Sites with the same purges share one map. */
function siteDirectives(sites: readonly CompiledSite[], reach: SiteReach<Purge>): SiteNeeds[] {
  const maps = new Map<string, Value>()
  const purgeVariableOf = (site: CompiledSite): Value => {
    if (!reach.concerns(site)) return verbatim(NOT_PURGED)
    const lines = mapLinesOf(reach.triggersOf(site))
    const content = JSON.stringify(lines)
    if (!maps.has(content) && maps.size < MAPS_MAX) {
      const name = `raft_purges${maps.size + 1}`

      // The map is not `volatile`, so after a rewrite it keeps the value for the visitor's path.
      maps.set(content, variable(name, [map('$host$uri', name, lines)]))
    }
    return maps.get(content) ?? BY_SCRIPT
  }
  return sites.map(site => ({
    directives: site.hasCache ? [DIRECTIVE_COMMENT, set('raft_purge', purgeVariableOf(site))] : [],
  }))
}

function mapLinesOf(purges: readonly Purge[]): Statements {
  const sorted = purges.toSorted(byPrecedence)
  const older = sorted.slice(LINES_MAX).map(pathPrefixOf)
  // `gateOf` merges the prefixes into one regular expression that fits into an nginx argument.
  const olderPattern = gateOf(older, WORD_BYTES_MAX).slice('^'.length)
  return [
    // A path with `//` is left to the script, which merges the slashes before it matches.
    entry('~//', BY_SCRIPT),
    ...sorted.slice(0, LINES_MAX).map(mapLineOf),
    ...when(older.length > 0, entry(`~^${ANY_HOST}${olderPattern}`, BY_SCRIPT)),
    entry('default', NOT_PURGED),
  ]
}

/**
 * Sorts the newest purges first. Count-only purges (`dryRun`) come before all others, so that their
 * requests reach the script, which counts the hits.
 */
function byPrecedence({ rule: a, id }: Purge, { rule: b, id: other }: Purge): number {
  const countOnlyFirst = Number(b.dryRun ?? false) - Number(a.dryRun ?? false)
  return countOnlyFirst || b.generation - a.generation || (id < other ? -1 : 1)
}

/**
 * Returns the map's line for one purge. Some purges cannot be expressed as a line, such as those
 * with a regular expression. Their line matches the purge's path prefix, and makes the script
 * decide.
 */
function mapLineOf(purge: Purge): Directive {
  const { id, rule, host } = purge
  const { type, text: path } = storedRulePattern(id, rule)
  const hostPattern = host === undefined ? ANY_HOST : literal(host)
  const start = Buffer.from(pathPrefixOf(purge))
  if (type === 'expression' || rule.dryRun || NEEDS_SCRIPT.test(path) || id.length > ID_BYTES_MAX)
    return entry(`~*^${hostPattern}${literal(start.subarray(0, ID_BYTES_MAX))}`, BY_SCRIPT)
  const end = type === 'exact' ? '\\z' : ''
  return entry(`~^${hostPattern}${literal(start)}${end}`, text(`${rule.generation}.0 ${id}`))
}

/**
 * Returns a prefix that all paths of the purge share. The prefix ends before the first byte that is
 * not UTF-8. A path of the type `part` only has to contain a text, so its prefix is `/`.
 */
function pathPrefixOf({ path }: Purge): string {
  return path === undefined || path.type === 'part' ? '/' : (path.text.split('\ufffd')[0] ?? '/')
}
