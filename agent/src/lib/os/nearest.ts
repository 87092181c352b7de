import { distance as editDistance } from 'fastest-levenshtein'

/**
 * The candidate most similar to `text`; null if none is similar enough.
 * @param editsMax default: two, and a third of the characters of a longer text
 */
export function nearest(
  text: string,
  candidates: readonly string[],
  editsMax = Math.max(2, Math.floor(text.length / 3)),
): string | null {
  let best: string | null = null
  let distance = editsMax + 1
  for (const candidate of candidates) {
    const own = editDistance(text.toLowerCase(), candidate.toLowerCase())
    if (own >= distance) continue
    best = candidate
    distance = own
  }
  return best
}

/** The name that was probably meant by an unknown one. Null: the unknown name is not a misspelling of any of them. */
export function meantBy(unknown: string, names: readonly string[]): string | null {
  return nearest(unknown, names, unknown.length <= 4 ? 1 : 2)
}

/**
 * The only candidate that has all words of `text`: heartbeat_interval_ms for heartbeat_ms. Null if there is none, or
 * several.
 */
export function withSameWords(text: string, candidates: readonly string[]): string | null {
  const words = text.toLowerCase().split('_')
  const [found, another] = candidates.filter(candidate => {
    const own = candidate.toLowerCase().split('_')
    return words.every(word => own.includes(word))
  })
  return another === undefined ? (found ?? null) : null
}
