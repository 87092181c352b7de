/** Whether a name of a site would take requests from a wildcard or a regular expression in the operator's `server_name`. Pure. */
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isRegexName, matchesHost, regexOfName } from '../../../nginx/config/server-name.ts'
import { setOf } from '../../model/expressions/character-sets.ts'
import {
  type Characters,
  isLookahead,
  type Node,
  parseExpression,
  type Repeat,
} from '../../model/expressions/syntax.ts'

/** An expression that matches these is a default server by other means. */
const ANY_NAMES = ['x7.unlikely-name.invalid', 'q.z']
const NAME_CHARACTERS = [...'abcdefghijklmnopqrstuvwxyz0123456789-._']
const NAME_CHARS_MAX = 253

/**
 * The overlaps for which a site is refused. Stored sites may have other overlaps and must still be served, so those only get a
 * warning. This reads an expression as JavaScript does, and tries a few labels in place of a wildcard.
 */
export function isPlainOverlap(text: string, name: string): boolean {
  if (!isRegexName(text)) return true
  const source = text
    .slice(1)
    .replace(/\(\?(?:P?<\w+>|'\w+')/g, '(')
    .replace(/^\(\?i\)/, '')
  const regex = parsedOrNull(() => new RegExp(source, 'i'))
  if (regex === null || ANY_NAMES.every(each => regex.test(each))) return false
  if (!name.startsWith('*')) return regex.test(name)
  const ending = name.slice(1)
  const plain = source.replaceAll('\\', '').toLowerCase()
  const labels = ['a', '1', 'www', 'a.a', ...(plain.match(/[a-z0-9-]+/g) ?? [])]
  return plain.includes(ending) || labels.some(label => regex.test(label + ending))
}

/** Null: the operator's name is neither. */
export function overlapWith(text: string): ((name: string) => boolean) | null {
  if (isRegexName(text)) return overlapWithRegex(text)
  if (text.startsWith('*.')) return name => matchesHost(text, name)
  return text.endsWith('.*') ? name => name.startsWith('*') || matchesHost(text, name) : null
}

function overlapWithRegex(text: string): ((name: string) => boolean) | null {
  const regex = regexOfName(text)
  if (regex === null || ANY_NAMES.every(name => regex.test(name))) return null
  const tree = parsedOrNull(() => parseExpression(regex.source))
  const plain = regex.source.replaceAll('\\', '').toLowerCase()
  return name => {
    if (!name.startsWith('*')) return regex.test(name)
    const ending = name.slice(1)
    const candidates = new NamesEndingWith(ending).candidatesFor(tree)
    return plain.includes(ending) || candidates.some(each => regex.test(each))
  }
}

/** Builds names from their end, along an expression. A tail is the end of such a name. It ignores assertions, so test the results. */
class NamesEndingWith {
  readonly #ending: string

  constructor(ending: string) {
    this.#ending = ending
  }

  /** @param tree null: the expression cannot be read */
  candidatesFor(tree: Node | null): string[] {
    const plainest = `a${this.#ending}`
    // Without `$`, a match may end anywhere.
    const unmatched = Array.from({ length: plainest.length + 1 }, (_, at) => plainest.slice(at))
    const tails = tree === null ? [] : this.#extend(tree, unmatched)
    return [plainest, ...tails.filter(tail => tail.length > this.#ending.length)]
  }

  #extend(node: Node, tails: readonly string[]): readonly string[] {
    if (node.type === 'characters') return tails.flatMap(tail => this.#withCharacter(node, tail))
    if (node.type === 'repeat') return this.#repeat(node, tails)
    if (node.type === 'anchor') return tails.filter(tail => node.text !== '$' || tail === '')
    if (isLookahead(node)) return tails
    return this.#distinct(
      node.branches.flatMap(branch =>
        branch.reduceRight((extended, each) => this.#extend(each, extended), tails),
      ),
    )
  }

  #withCharacter(node: Characters, tail: string): string[] {
    const set = setOf(node, true)
    const required = this.#ending.at(-1 - tail.length)
    const character = (required === undefined ? NAME_CHARACTERS : [required]).find(
      each => (set >> BigInt(each.charCodeAt(0))) & 1n,
    )
    return character === undefined ? [] : [character + tail]
  }

  #repeat({ body, min, max }: Repeat, given: readonly string[]): readonly string[] {
    if (min > NAME_CHARS_MAX) return []
    let tails = given
    for (let count = 0; count < min; count++) tails = this.#extend(body, tails)
    for (let count = min; count < max; count++) {
      const more = this.#distinct([...tails, ...this.#extend(body, tails)])
      if (more.length === tails.length) break
      tails = more
    }
    return tails
  }

  /** Of those that have the whole ending and more, one is enough. */
  #distinct(tails: readonly string[]): string[] {
    const whole = tails.find(tail => tail.length > this.#ending.length)
    return [...new Set(tails)].filter(tail => tail.length <= this.#ending.length || tail === whole)
  }
}
