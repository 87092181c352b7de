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

/** Levenshtein distance: insertions, deletions and replacements of one character. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, at) => at)
  for (let i = 1; i <= a.length; i++) {
    const above = row
    row = [i]
    for (let j = 1; j <= b.length; j++) {
      const replaced = at(above, j - 1) + (a[i - 1] === b[j - 1] ? 0 : 1)
      row.push(Math.min(at(above, j) + 1, at(row, j - 1) + 1, replaced))
    }
  }
  return at(row, b.length)
}

function at(row: readonly number[], index: number): number {
  return row[index] ?? Number.POSITIVE_INFINITY
}
