/**
 * An upper bound for the work of a backtracking engine. No engine of njs can be stopped in a match, so nginx computes the
 * bound for each path beforehand (njs/src/rules/handlers/ration.inner.ts).
 *
 * A repetition has a *fork* at each character that may both continue it and begin what follows: `.*` before `/` has one at
 * each slash. With `degree` such repetitions before a last one, the engine tries every choice of `degree` forks, and reads
 * the rest of the path for each. A fork within a repeated group may make the work exponential, which has no bound.
 */
import type { ExpressionCost } from '../../../types/njs-types.ts'
import { ANY, END, listOf, NEWLINE, setOf } from './character-sets.ts'
import { type Group, isLookahead, type Node, type Repeat } from './syntax.ts'

/** What it costs to try the rest of an expression at one position, in steps. */
interface Rest {
  /** the characters with which it can begin */
  readonly first: bigint
  /** if it meets another one */
  readonly miss: number
  /** for each choice of forks */
  readonly fixed: number
  /** for each character of the path and each choice of forks; 0: it has no repetition */
  readonly each: number
  readonly degree: number
  readonly forks: bigint
}

const DONE: Rest = { first: ANY | END, miss: 0, fixed: 0, each: 0, degree: 0, forks: 0n }
/** Comparing a character is cheaper than noting a choice. */
const CHARACTER_STEPS = 0.25
/** A count in braces up to this is taken as so many copies. */
const COPIES_MAX = 4
const VISITS_MAX = 20_000
/** nginx counts each of these in the path. If there are more, every character counts. */
const FORKS_MAX = 16

/** Exceeds every budget, so the engine never gets such an expression. Scripts without the bounded matcher skip it. */
export const UNBOUNDED: ExpressionCost = [1e12, 0, 0, '']

/** Ends the analysis. */
class NoBound extends Error {}

/** As in ration.inner.ts. @param forks how many characters of the text are forks */
export function stepsOf(
  [fixed, each, degree]: ExpressionCost,
  length: number,
  forks: number,
): number {
  let choices = 1
  for (let at = 1; at <= degree; at++) choices *= (forks + at) / at
  return choices * (fixed + each * ((forks + degree + 1) / (degree + 1) + length - forks))
}

/** @param starts where a match can begin @returns `UNBOUNDED` if the work may be exponential */
export function costOf(
  tree: Group,
  ignoreCase: boolean,
  starts: 'text' | 'line' | 'anywhere',
): ExpressionCost {
  let rest: Rest
  try {
    rest = new Analysis(ignoreCase).before(tree, DONE)
  } catch (error) {
    if (error instanceof NoBound) return UNBOUNDED
    throw error
  }
  const { fixed, each, degree, forks } =
    starts === 'text' ? rest : looped(rest, starts === 'line' ? NEWLINE : ANY, 1, starts === 'line')
  return [
    Math.ceil(fixed),
    Math.ceil(Math.max(each, 0.1) * 10) / 10,
    degree,
    listOf(forks, FORKS_MAX) ?? '',
  ]
}

/** About how many steps `costOf` takes, which counts in braces and nested repetitions multiply. */
export function analysisSteps(node: Node): number {
  if (node.type === 'repeat')
    return (node.max > COPIES_MAX ? 2 : node.max) * analysisSteps(node.body)
  if (node.type !== 'group') return 1
  // Each two branches are compared.
  const pairs = node.branches.length ** 2 / 16
  return node.branches.flat().reduce((steps, each) => steps + analysisSteps(each), 1 + pairs)
}

/**
 * A repetition of these characters before `rest`.
 * @param steps for one character @param isAfter whether `rest` is tried after each of them, and not at each
 */
function looped(rest: Rest, characters: bigint, steps: number, isAfter = false): Rest {
  const forks = isAfter ? characters : characters & rest.first
  const isHigher = forks !== 0n && rest.each > 0
  return {
    first: rest.first,
    miss: rest.miss + 1,
    fixed: rest.fixed + 1,
    each: Math.max(rest.each, steps + (forks === 0n || isHigher ? rest.miss : rest.fixed)),
    degree: rest.degree + Number(isHigher),
    forks: rest.forks | (isHigher ? forks : 0n),
  }
}

const sum = (rests: readonly Rest[], field: 'miss' | 'fixed' | 'each'): number =>
  rests.reduce((total, rest) => total + rest[field], 0)

/** Goes through an expression from its end to its beginning. */
class Analysis {
  readonly #ignoreCase: boolean
  #visits = 0
  /** How often two ways were found that can both go on. */
  #ambiguities = 0

  constructor(ignoreCase: boolean) {
    this.#ignoreCase = ignoreCase
  }

  before(node: Node, rest: Rest): Rest {
    if (++this.#visits > VISITS_MAX) throw new NoBound()
    if (node.type === 'repeat') return this.#repeat(node, rest)
    const fixed = rest.fixed + CHARACTER_STEPS
    if (node.type === 'anchor') return { ...rest, fixed, ...(node.text === '$' && { first: END }) }
    if (node.type === 'characters') {
      const { each, degree, forks } = rest
      const first = setOf(node, this.#ignoreCase)
      return { first, miss: CHARACTER_STEPS, fixed, each, degree, forks }
    }
    if (!isLookahead(node)) return this.#either(node.branches, rest)
    // The engine never returns into a lookahead.
    const ambiguities = this.#ambiguities
    const ahead = this.#either(node.branches, DONE)
    this.#ambiguities = ambiguities
    const first = ahead.each > 0 ? ANY | END : rest.first
    return { ...both([ahead, rest]), first, miss: ahead.fixed + rest.miss }
  }

  #either(branches: Group['branches'], rest: Rest): Rest {
    const closed = { ...rest, fixed: rest.fixed + 0.5, miss: rest.miss + 0.5 }
    const ways = branches.map(nodes =>
      nodes.reduceRight((after, node) => this.before(node, after), closed),
    )
    const all = both(ways)
    const chosen = { ...all, miss: all.miss + ways.length / 2, fixed: all.fixed + ways.length / 2 }
    if (!this.#exclude(branches, ways)) {
      this.#ambiguities++
      return chosen
    }
    const fixed = chosen.fixed - (ways.length - 1) * closed.fixed
    return { ...chosen, fixed, each: Math.max(...ways.map(({ each }) => each)) }
  }

  /** Whether no two branches fit the same text: `foo|far` differ in their second character. */
  #exclude(branches: Group['branches'], ways: readonly Rest[]): boolean {
    const heads = ways.length > 1 ? branches.map(nodes => this.#headOf(nodes)) : []
    const differ = (a: number, b: number): boolean =>
      ((ways[a]?.first ?? 0n) & (ways[b]?.first ?? 0n)) === 0n ||
      (heads[a] ?? []).some((set, at) => (set & (heads[b]?.[at] ?? set)) === 0n)
    return ways.every((_, a) => ways.every((_, b) => a <= b || differ(a, b)))
  }

  /** The characters at the fixed positions with which the nodes begin. */
  #headOf(nodes: readonly Node[]): bigint[] {
    const head: bigint[] = []
    for (const node of nodes) {
      if (node.type !== 'characters') break
      head.push(setOf(node, this.#ignoreCase))
    }
    return head
  }

  #repeat(node: Repeat, rest: Rest): Rest {
    const { body, min, max } = node
    if (body.type === 'characters' && min === max && min > 0) {
      return { ...this.before(body, rest), fixed: rest.fixed + min * CHARACTER_STEPS }
    }
    if (max > COPIES_MAX) return this.#loop(node, rest)
    let copies = rest
    for (let count = max; count > 0; count--) {
      const taken = this.before(body, copies)
      copies = count > min ? this.#optional(taken, rest) : taken
    }
    return copies
  }

  #optional(taken: Rest, left: Rest): Rest {
    const all = both([taken, left])
    const miss = all.miss + 1
    if ((taken.first & left.first) === 0n) {
      return {
        ...all,
        miss,
        fixed: taken.fixed + left.miss + 1,
        each: Math.max(taken.each, left.each),
      }
    }
    this.#ambiguities++
    return { ...all, miss, fixed: all.fixed + 1 }
  }

  #loop({ body, min }: Repeat, rest: Rest): Rest {
    const { first } = this.before(body, { ...DONE, first: END << 1n })
    if (first >= END << 1n || (first & ANY) === 0n) throw new NoBound()
    const ambiguities = this.#ambiguities
    const round = this.before(body, { ...DONE, first })
    if (this.#ambiguities > ambiguities) throw new NoBound()
    const characters = this.#charactersOf(body)
    if (characters & rest.first) this.#ambiguities++
    const loop = looped(rest, characters, round.fixed + round.each + 0.5)
    // A lookahead may read the whole rest in each round.
    const looks = round.each > 0 && hasLookahead(body)
    return {
      ...loop,
      first: min > 0 ? first : first | rest.first,
      miss: min > 0 ? round.miss : round.miss + loop.miss,
      ...(looks && { degree: Math.max(loop.degree, round.degree + 1), forks: ANY }),
    }
  }

  #charactersOf(node: Node): bigint {
    if (node.type === 'anchor' || isLookahead(node)) return 0n
    if (node.type === 'characters') return setOf(node, this.#ignoreCase)
    const parts = node.type === 'repeat' ? [node.body] : node.branches.flat()
    return parts.reduce((set, part) => set | this.#charactersOf(part), 0n)
  }
}

/** All of these are tried. */
function both(rests: readonly Rest[]): Rest {
  return {
    first: rests.reduce((set, { first }) => set | first, 0n),
    miss: sum(rests, 'miss'),
    fixed: sum(rests, 'fixed'),
    each: sum(rests, 'each'),
    degree: Math.max(...rests.map(({ degree }) => degree)),
    forks: rests.reduce((set, { forks }) => set | forks, 0n),
  }
}

function hasLookahead(node: Node): boolean {
  if (node.type === 'repeat') return hasLookahead(node.body)
  return isLookahead(node) || (node.type === 'group' && node.branches.flat().some(hasLookahead))
}
