/**
 * Writes an expression anew, in the few forms that PCRE, PCRE2 and QuickJS all compile and read alike. nginx never gets the
 * operator's own text.
 */
import type { CapturePlace } from '../../../types/njs-types.ts'
import {
  type Characters,
  type Group,
  isAnyText,
  isLookahead,
  literalOf,
  type Node,
} from './syntax.ts'

/** Targets and headers know `$1` to `$9`. */
const CAPTURES_MAX = 9
/** Each group makes every step of PCRE dearer. */
const GROUPS_MAX = 30
/** PCRE compiles an expression into at most 64 KiB. */
const COMPILED_BYTES_MAX = 40_000
/** `compiledBytes` overestimates, but not this much: PCRE has never compiled such an expression. */
const ESTIMATE_MAX = 10 * COMPILED_BYTES_MAX

type Offset = readonly [characters: number, ...groups: number[]]

/**
 * njs does not tell where a capture begins. So what stands before one becomes a group too, unless its length is fixed.
 * @throws Error if it is too large
 */
export function portable(tree: Group): { source: string; places: CapturePlace[] } {
  if (compiledBytes(tree) > ESTIMATE_MAX) {
    throw new Error('is too large for nginx; lower the counts in { } after groups, or use + or *')
  }
  const places: CapturePlace[] = []
  let groups = 0

  function branchesOf({ branches }: Group, offset: Offset, isRepeated: boolean): string {
    return branches.map(nodes => sequence(nodes, offset, isRepeated)).join('|')
  }

  function sequence(nodes: readonly Node[], start: Offset, isRepeated: boolean): string {
    const lastCapture = isRepeated ? 0 : nodes.map(hasCapture).lastIndexOf(true)
    let [characters, ...before] = start
    const texts = nodes.map((node, at) => {
      const offset: Offset = [characters, ...before]
      const isFixed = (literalOf(node) ?? 0x80) < 0x80
      if (isFixed) characters++
      const isEmpty = node.type === 'anchor' || isLookahead(node)
      if (isFixed || isEmpty || at >= lastCapture || groups >= GROUPS_MAX) {
        return textOf(node, offset, isRepeated)
      }
      before.push(isCapture(node) ? groups + 1 : ++groups)
      const text = textOf(node, offset, isRepeated)
      return isCapture(node) ? text : `(${text})`
    })
    return texts.join('')
  }

  function textOf(node: Node, offset: Offset, isRepeated: boolean): string {
    if (node.type === 'anchor') return node.text
    if (node.type === 'characters') return charactersText(node)
    if (node.type === 'repeat') {
      return (
        textOf(node.body, offset, isRepeated || node.max > 1) + node.text.replace(/\b0+(?=\d)/g, '')
      )
    }
    if (isCapture(node))
      places.push([++groups, isAnyText(node.branches[0]?.[0]) ? 1 : 0, ...offset])
    const opening = node.opening === '(' && !isCapture(node) ? '(?:' : node.opening
    return `${opening}${branchesOf(node, offset, isRepeated)})`
  }

  return { source: branchesOf(tree, [0], false), places }
}

/** The same forms with only the expression's own groups, so that `$1` keeps its meaning. Its `$` does not match before a final newline. */
export function plainSource({ branches }: Group): string {
  const textOf = (node: Node): string => {
    if (node.type === 'anchor') return node.text === '$' ? String.raw`(?![\s\S])` : node.text
    if (node.type === 'characters') return charactersText(node)
    if (node.type === 'repeat') return textOf(node.body) + node.text.replace(/\b0+(?=\d)/g, '')
    return `${node.opening === '(' && !isCapture(node) ? '(?:' : node.opening}${plainSource(node)})`
  }
  return branches.map(nodes => nodes.map(textOf).join('')).join('|')
}

export function fitsPcre(tree: Group): boolean {
  return compiledBytes(tree) <= COMPILED_BYTES_MAX
}

function isCapture(node: Node): boolean {
  return node.type === 'group' && node.number > 0 && node.number <= CAPTURES_MAX
}

function hasCapture(node: Node): boolean {
  if (node.type === 'repeat') return hasCapture(node.body)
  return (
    isCapture(node) ||
    (node.type === 'group' && node.branches.some(nodes => nodes.some(hasCapture)))
  )
}

function charactersText(node: Characters): string {
  const literal = literalOf(node)
  // An old njs compares ASCII text by bytes, where a quantifier would concern only the last byte of a bare character.
  if (literal !== null && literal < 0x80) return spelled(literal)
  const members = node.members.map(member =>
    typeof member === 'string' ? member : [...new Set(member)].map(spelled).join('-'),
  )
  const isEscape = !node.isNegated && members.length === 1 && typeof node.members[0] === 'string'
  return isEscape ? members.join('') : `[${node.isNegated ? '^' : ''}${members.join('')}]`
}

/** Means the character itself, within a class and outside. */
function spelled(code: number): string {
  const character = String.fromCodePoint(code)
  return code >= 0x80 || /[\w/%]/.test(character)
    ? character
    : `\\x${code.toString(16).padStart(2, '0')}`
}

/** No less than PCRE needs. */
function compiledBytes(node: Node): number {
  if (node.type === 'anchor') return 1
  if (node.type === 'characters')
    return (literalOf(node) ?? 0x80) >= 0x80 ? 40 + 12 * node.members.length : 6
  if (node.type === 'group') {
    return node.branches
      .flat()
      .reduce((sum, each) => sum + compiledBytes(each), 16 * node.branches.length)
  }
  const isCopied = node.body.type === 'group'
  const copies = Number.isFinite(node.max) ? Math.max(1, node.max) : node.min + 1
  return (isCopied ? copies : 1) * (compiledBytes(node.body) + 24)
}
