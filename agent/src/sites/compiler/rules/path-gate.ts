/** One regular expression that spares most requests all lookups of their path. */
import { asciiLowerCase, literal } from '../output/tables.ts'

/** How many bytes of each path the expression may compare. It takes the most that fit. */
const DEPTHS = [2, 3, 4, 6, 8, 11, 16, 24, 32, 48]
const BEGINNINGS_MAX = 400

/**
 * @returns an expression of at most `bytesMax` that matches, in any case of letters, each text that begins with one of the
 * paths, and few others
 */
export function gateOf(paths: readonly string[], bytesMax: number): string {
  const texts = paths.map(path =>
    asciiLowerCase(Buffer.from(path).toString('latin1', 0, DEPTHS.at(-1))),
  )
  let best = ''
  for (const depth of DEPTHS) {
    const beginnings = new Set(texts.map(text => text.slice(0, depth)))
    const tree = beginnings.size > BEGINNINGS_MAX ? null : treeOf([...beginnings].sort())
    if (tree === null || tree.length > bytesMax - '^(?i:)'.length) break
    best = tree
  }
  return `^(?i:${best})`
}

/** @param texts sorted, each character a byte */
function treeOf(texts: readonly string[]): string {
  if (texts[0] === '') return ''
  const branches = [...new Set(texts.map(text => text.charAt(0)))].map(first => {
    const rests = texts.filter(text => text.startsWith(first)).map(text => text.slice(1))
    return literal(Buffer.from(first, 'latin1')) + treeOf(rests)
  })
  return branches.length === 1 ? branches.join('') : `(?:${branches.join('|')})`
}
