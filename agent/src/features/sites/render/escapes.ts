/** Users' text inside a regular expression or a URL. compiler/output makes an argument of the result. */

/** A regular expression for this text. */
export function escapeRegex(text: string): string {
  return text.replace(/[\\^$.|?*+()[\]{}]/g, '\\$&')
}

/** Escapes what a URL cannot have. */
export function asUrl(text: string): string {
  return text.replace(/[^!-~]+|["<>\\]/gu, encodeURIComponent)
}
