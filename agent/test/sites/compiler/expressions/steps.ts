/** A backtracking matcher that counts its steps. It has none of PCRE's shortcuts, except that an anchored expression is tried once. */
import type { Node } from './pcre-syntax.ts'

type Group = Extract<Node, { type: 'group' }>

/** The nodes that are still to match, as a linked list. A number notes the beginning (even) or end (odd) of a capture. */
type Rest = { readonly node: Node | number; readonly next: Rest } | null

const WORD = /\w/

/** The steps of one search. It stops soon after `stepsMax`. */
export function stepsOf(tree: Node, text: string, stepsMax: number): number {
  const matcher = new Matcher(text, stepsMax)
  const lastStart = isAnchored(tree) ? 0 : text.length
  for (let start = 0; start <= lastStart && matcher.steps <= stepsMax; start++)
    if (matcher.match({ node: tree, next: null }, start) >= 0) break
  return matcher.steps
}

function isAnchored(node: Node | undefined): boolean {
  if (node?.type === 'anchor') return node.text === '^' || node.text === '\\A'
  return (
    node?.type === 'group' &&
    node.kind === ':' &&
    node.branches.every(([first]) => isAnchored(first))
  )
}

function listOf(nodes: readonly (Node | number)[], end: Rest): Rest {
  return nodes.reduceRight((next: Rest, node) => ({ node, next }), end)
}

class Matcher {
  steps = 0
  readonly #text: string
  readonly #stepsMax: number
  readonly #captures: number[] = []

  constructor(text: string, stepsMax: number) {
    this.#text = text
    this.#stepsMax = stepsMax
  }

  /** @returns the end of the match, or -1 */
  match(first: Rest, start: number): number {
    const choices: [Rest, number][] = [[first, start]]
    for (let choice = choices.pop(); choice; choice = choices.pop()) {
      const end = this.#follow(choice, choices)
      if (end >= 0 || this.steps > this.#stepsMax) return end
    }
    return -1
  }

  /** Takes the first way at each choice, and adds the others to `choices`. */
  #follow(choice: [Rest, number], choices: [Rest, number][]): number {
    let [rest, at] = choice
    while (rest !== null && at >= 0 && this.steps++ <= this.#stepsMax) {
      const { node, next } = rest
      const ways = this.#waysOf(node, next)
      rest = ways === null ? next : (ways[0] ?? null)
      if (ways === null) at = this.#advance(node, at)
      else for (let way = ways.length - 1; way > 0; way--) choices.push([ways[way] ?? null, at])
    }
    return at
  }

  /** The alternatives in the order in which they are tried. Null: the node offers no choice. */
  #waysOf(node: Node | number, next: Rest): Rest[] | null {
    if (typeof node === 'number') return null
    if (node.type === 'group' && node.kind === ':') {
      const mark = 2 * node.number
      return node.branches.map(nodes =>
        listOf(mark === 0 ? nodes : [mark, ...nodes, mark + 1], next),
      )
    }
    if (node.type !== 'repeat') return null
    const { body, min, max, isLazy } = node
    if (max === 0) return [next]
    const again =
      min === 0 && max === Infinity ? node : { ...node, min: Math.max(0, min - 1), max: max - 1 }
    const more = { node: body, next: { node: again, next } }
    if (min > 0) return [more]
    return isLazy ? [next, more] : [more, next]
  }

  /** @returns the position after the node, or -1 */
  #advance(node: Node | number, at: number): number {
    if (typeof node === 'number') {
      this.#captures[node] = at
      return at
    }
    if (node.type === 'set') return node.bytes[this.#text.charCodeAt(at)] ? at + 1 : -1
    if (node.type === 'anchor') return this.#holds(node.text, at) ? at : -1
    if (node.type === 'reference') return this.#repeatCapture(node.group, at)
    return this.#withoutReturn(node as Group, at)
  }

  #holds(anchor: string, at: number): boolean {
    const text = this.#text
    if (anchor === '^' || anchor === '\\A') return at === 0
    if (anchor === '\\z') return at === text.length
    if (anchor === '$') return at === text.length || (at === text.length - 1 && text[at] === '\n')
    return (WORD.test(text[at - 1] ?? '') !== WORD.test(text[at] ?? '')) === (anchor === '\\b')
  }

  #repeatCapture(group: number, start: number): number {
    let at = start
    for (
      let from = this.#captures[2 * group] ?? 0;
      from < (this.#captures[2 * group + 1] ?? 0);
      from++
    ) {
      this.steps++
      if (this.#text[from] !== this.#text[at++]) return -1
    }
    return at
  }

  /** An atomic group, a lookahead, or a lookbehind of single characters. */
  #withoutReturn({ kind, branches }: Group, at: number): number {
    for (const nodes of branches) {
      const end = this.match(listOf(nodes, null), kind.startsWith('<') ? at - nodes.length : at)
      if (end < 0) continue
      if (kind === '>') return end
      return kind.endsWith('=') ? at : -1
    }
    return kind.endsWith('!') ? at : -1
  }
}
