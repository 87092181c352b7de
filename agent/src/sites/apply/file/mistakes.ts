/**
 * Defines a mistake in a file for `raft-nginx apply`, with helpers for its message. The readers
 * collect all mistakes rather than stop at the first, so that one run names them all.
 */

export interface Mistake {
  /** The line number, counted from 1. */
  readonly line: number
  readonly text: string
}

const SHOWN_CHARS_MAX = 80

/** Quotes and shortens a value from the file for a message. */
export function quoted(value: unknown): string {
  const text = JSON.stringify(value)
  return text.length > SHOWN_CHARS_MAX ? `${text.slice(0, SHOWN_CHARS_MAX)}…` : text
}

/**
 * Sorts the mistakes by line and removes duplicates, which arise when a YAML anchor with a mistake
 * is used several times.
 */
export function sortedUniqueMistakes(mistakes: readonly Mistake[]): Mistake[] {
  const unique = new Map(mistakes.map(mistake => [`${mistake.line} ${mistake.text}`, mistake]))
  return [...unique.values()].sort((a, b) => a.line - b.line)
}
