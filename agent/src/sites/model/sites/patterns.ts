/**
 * Paths by suffix or pattern. nginx cannot be stopped in a match, so it gets each pattern written anew, and only paths that are
 * short enough for the site's patterns. nginx and `explain` use the same expressions, on the bytes of a path.
 */
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { ExpressionCost } from '../../../types/njs-types.ts'
import { analysisSteps, costOf, stepsOf, UNBOUNDED } from '../expressions/cost.ts'
import { checkExpression, isAnchored, literalStart, tokensOf } from '../expressions/expression.ts'
import { fitsPcre, plainSource } from '../expressions/portable.ts'
import { type Group, parseExpression } from '../expressions/syntax.ts'
import type { SiteLocation } from './parts.ts'

type Entry = Pick<SiteLocation, 'suffixes' | 'pattern' | 'ignoreCase'>

/** For all patterns that one request meets: some tens of milliseconds. */
const STEPS_MAX = 4_000_000
/** With the path around it and the escapes, it must fit into one word of nginx. */
const SOURCE_CHARS_MAX = 1500
/** In bytes. A site with patterns gets the first of these that `STEPS_MAX` allows. */
const PATH_LIMITS = [4096, 2048, 1024, 512]
export const PATH_LIMIT_MIN = Math.min(...PATH_LIMITS)
const KNOWN_MAX = 1000

/** Null if nginx can run it. */
export function patternFault(pattern: string): string | null {
  try {
    checkExpression(pattern)
    const tree = treeOf({ pattern })
    if (!fitsPcre(tree))
      return 'is too large for nginx; lower the counts in { } after groups, or use + or *'
    if (plainSource(tree).length > SOURCE_CHARS_MAX) return 'is too long for nginx: split it'
    const isBounded = costFor({ pattern, ignoreCase: true }) !== UNBOUNDED
    return isBounded
      ? null
      : 'repeats a group that is ambiguous, as (a+)+ does; one request could stall nginx'
  } catch (error) {
    return messageOf(error)
  }
}

/** 0 for an entry without a pattern, and for a pattern that `patternFault` refuses by itself. */
export function analysisStepsOf({ pattern }: Entry): number {
  if (pattern === undefined) return 0
  return (
    parsedOrNull(() => {
      checkExpression(pattern)
      const tree = treeOf({ pattern })
      return fitsPcre(tree) ? analysisSteps(tree) : 0
    }) ?? 0
  )
}

/** An expression that matches from the beginning of a path. `$` ends the path, and a dot is any byte. */
export function sourceOf(entry: Entry): string {
  const tree = treeOf(entry)
  const source = plainSource(tree)
  if (isAnchored(tree) && tree.branches.length === 1) return source
  return `^${isAnchored(tree) ? '' : String.raw`[\s\S]*?`}(?:${source})`
}

/** @param path decoded @returns the captures, as bytes */
export function matchOf(entry: Entry, path: Buffer): RegExpExecArray | null {
  const regex = remembered(
    knownRegexes,
    entry,
    () => new RegExp(sourceOf(entry), entry.ignoreCase ? 'i' : ''),
  )
  return regex.exec(path.toString('latin1'))
}

/** A test that is false for a prefix in which the entry matches nothing. */
export function prefixTestOf({ pattern = '' }: Entry): (prefix: string) => boolean {
  const start = literalStart(pattern).toLowerCase()
  return prefix => {
    const folder = `${prefix.toLowerCase()}/`
    return start.startsWith(folder) || folder.startsWith(start)
  }
}

/**
 * @param tried each entry as often as one request may meet it
 * @returns the bytes that a path may have; 0: the patterns are too slow for any limit
 */
export function pathLimitFor(tried: readonly Entry[]): number {
  const costs = tried.map(costFor)
  // The work is greatest for some share of forks between none and all.
  const stepsFor = (length: number): number =>
    costs.reduce((sum, cost) => {
      const shares = [0, 0.25, 0.5, 0.75, 0.9, 1]
      return sum + Math.max(...shares.map(share => stepsOf(cost, length, share * length)))
    }, 0)
  return PATH_LIMITS.find(length => stepsFor(length) <= STEPS_MAX) ?? 0
}

/** The checks and the renderer ask for each entry several times. */
const knownCosts = new Map<string, ExpressionCost>()
const knownRegexes = new Map<string, RegExp>()

function remembered<Value>(known: Map<string, Value>, entry: Entry, make: () => Value): Value {
  const { pattern, suffixes, ignoreCase = false } = entry
  const key = `${ignoreCase} ${suffixes} ${pattern}`
  const value = known.get(key) ?? make()
  if (known.size >= KNOWN_MAX) known.clear()
  known.set(key, value)
  return value
}

function costFor(entry: Entry): ExpressionCost {
  return remembered(knownCosts, entry, () => {
    const tree = treeOf(entry)
    return costOf(tree, entry.ignoreCase ?? false, isAnchored(tree) ? 'text' : 'anywhere')
  })
}

function treeOf({ pattern, suffixes = [] }: Entry): Group {
  const endings = suffixes.map(suffix => suffix.slice(1).replaceAll('.', '\\.'))
  const tokens = tokensOf(pattern ?? `\\.(?:${endings.join('|')})$`)
  return parseExpression(tokens.map(token => (token === '.' ? '[^]' : token)).join(''))
}
