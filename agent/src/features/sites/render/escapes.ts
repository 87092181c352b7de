/**
 * Escapes users' text for a regular expression or a URL. compiler/output turns the result into an
 * argument.
 */

/** Returns a regular expression that matches this text literally. */
export function escapeRegex(text: string): string {
  return text.replace(/[\\^$.|?*+()[\]{}]/g, '\\$&')
}

/** Escapes the characters that a URL cannot contain. */
export function asUrl(text: string): string {
  return text.replace(/[^!-~]+|["<>\\]/gu, encodeURIComponent)
}
