/**
 * Regular expressions of rules. nginx runs them with PCRE or with QuickJS, and neither can be stopped in a match. So it gets
 * each one written anew (portable.ts), with a bound for its work (cost.ts). Where that bound is too
 * high for a request, the slower model/rules/bounded-match.inner.ts runs in their place.
 */

import type { ExpressionProgram } from '../../../types/njs-types.ts'
import { exampleOf } from './character-sets.ts'
import { costOf, stepsOf, UNBOUNDED } from './cost.ts'
import { fitsPcre, portable } from './portable.ts'
import {
  hasTopLevelAlternation,
  isAnyText,
  isLookahead,
  type Node,
  parseExpression,
  tokensOf,
} from './syntax.ts'

export { tokensOf }

/** For the expressions of one kind and one request. As in njs/src/rules/handlers/try-expressions.inner.ts. */
export const STEPS_MAX = 1_000_000
/** The same for the bounded matcher. */
export const BOUNDED_STEPS_MAX = 20_000
/** An expression is slow if `STEPS_MAX` would not do for a path of this length, */
const USUAL_LENGTH = 100
/** which has each punctuation mark and digit this often. */
const USUAL_REPEATS = 8

/** Returns the number of its groups. @throws Error */
export function checkExpression(source: string): number {
  if (source === '') throw new Error('the regular expression is empty')
  // JavaScript names the mistakes of syntax.
  RegExp(source)
  const foreign =
    source.match(/\\./g)?.find(pair => /\\[^\Wbdsw_]/i.test(pair)) ??
    /\[:\^?\w+:\]|\(\?<[=!]|\(\?[a-z-]|\{,\d+\}/.exec(source.replace(/\\./g, 'x'))?.[0]
  if (foreign !== undefined) throw new Error(`${foreign} is not supported in a regular expression`)
  const tokens = tokensOf(source)
  return tokens.filter(
    (token, at) => token === '(' && (tokens[at + 1] !== '?' || tokens[at + 2] === '<'),
  ).length
}

/** The checks and the compiler ask for the same expression one after the other. */
let last: { readonly key: string; readonly program: ExpressionProgram } | null = null

/** @param source has passed `checkExpression` @throws Error if nginx could not compile it, or if it repeats a repetition */
export function programOf(source: string, ignoreCase: boolean): ExpressionProgram {
  const key = `${ignoreCase} ${source}`
  if (last?.key !== key) last = { key, program: compile(source, ignoreCase) }
  return last.program
}

function compile(given: string, ignoreCase: boolean): ExpressionProgram {
  const tree = parseExpression(given)
  const { source, places } = portable(tree)
  // If `.*…` matches within a line, it also matches from the line's beginning.
  const starts = isAnchored(tree) ? 'text' : beginsWith(tree, isAnyText) ? 'line' : 'anywhere'
  const cost = fitsPcre(tree) ? costOf(tree, ignoreCase, starts) : UNBOUNDED
  if (cost === UNBOUNDED && repeatsRepetition(tokensOf(given)))
    throw new Error(
      'has nested repetitions, as in (a+)+, so one request could stall nginx; remove the inner or the outer repetition',
    )
  return [
    starts === 'line' ? `(?:^|\\n)(?:${source})` : source,
    (starts === 'text' ? 'y' : '') + (ignoreCase ? 'i' : ''),
    cost,
    literalPart(given).toLowerCase(),
    places,
  ]
}

/** Whether even a usual path is left to the bounded matcher. */
export function isSlow([, , cost]: ExpressionProgram): boolean {
  const forks = Math.min(USUAL_LENGTH, USUAL_REPEATS * cost[3].length || USUAL_LENGTH)
  return !(stepsOf(cost, USUAL_LENGTH, forks) <= STEPS_MAX)
}

/**
 * A repeated group that has `.*`, or nothing but repeated and optional parts. No release has accepted these, so no stored rule
 * has one. Do not widen this check: it also applies to stored rules.
 */
function repeatsRepetition(tokens: readonly string[]): boolean {
  const shapeOf = (token: string): string => {
    if (/^(?:[*+]|\{\d+,\})$/.test(token)) return '+'
    return /^[()?.|]$/.test(token) ? token : 'x'
  }
  const shape = tokens.map(shapeOf).join('').replaceAll('(?x', '(')
  const branches = [...shape.matchAll(/\(([^()]*)\)+\+/g)].flatMap(([, inner = '']) =>
    inner.split('|'),
  )
  return branches.some(
    inner => inner.includes('.+') || (inner.includes('+') && !/[x.](?![+?])/.test(inner)),
  )
}

function beginsWith(node: Node | undefined, isIt: (node: Node) => boolean): boolean {
  if (node?.type !== 'group') return node !== undefined && isIt(node)
  return !isLookahead(node) && node.branches.every(([first]) => beginsWith(first, isIt))
}

export function isAnchored(tree: Node): boolean {
  return beginsWith(tree, isStart)
}

function isStart(node: Node): boolean {
  return node.type === 'anchor' && node.text === '^'
}

/** Some texts that it is likely to match. */
export function examplesOf(source: string): string[] {
  const textOf = (node: Node, turn: number): string => {
    if (node.type === 'anchor' || isLookahead(node)) return ''
    if (node.type === 'characters') return exampleOf(node)
    if (node.type === 'repeat') {
      return textOf(node.body, turn).repeat(Math.min(100, node.max, Math.max(node.min, turn % 2)))
    }
    const nodes = node.branches[(turn >> 1) % node.branches.length] ?? []
    return nodes.map(each => textOf(each, turn)).join('')
  }
  const tree = parseExpression(source)
  return [...new Set([1, 0, 3, 5].map(turn => textOf(tree, turn)))]
}

/** ASCII text with which every match begins: `/blog/` for `^/blog/(\d+)`. Empty if there is none. */
export function literalStart(source: string): string {
  const [first, ...tokens] = tokensOf(source)
  if (first !== '^' || hasTopLevelAlternation(source)) return ''
  const end = tokens.findIndex((token, at) => !isLiteral(token, tokens[at + 1]))
  const start = end < 0 ? tokens : tokens.slice(0, end)
  return start.join('').replaceAll('\\', '')
}

/** The longest ASCII text outside of groups that every match contains: `.pdf` for `\.pdf$`. Empty if there is none. */
export function literalPart(source: string): string {
  const tokens = tokensOf(source)
  let depth = 0
  let run = ''
  let longest = ''
  for (const [at, token] of tokens.entries()) {
    depth += Number(token === '(') - Number(token === ')')
    if (token === '|' && depth === 0) return ''
    run = depth === 0 && isLiteral(token, tokens[at + 1]) ? run + token.at(-1) : ''
    if (run.length > longest.length) longest = run
  }
  return longest
}

/** Whether a token stands for one plain character that cannot be left out. */
function isLiteral(token: string, next = ''): boolean {
  return /^(?:[\w/~,=@:-]|\\[./_+-])$/.test(token) && !/^[?*{]/.test(next)
}
