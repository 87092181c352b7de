/**
 * Escapes users' text, such as a path, for use in a regular expression or a URL of a site's
 * configuration. Quoting for nginx's own syntax is a later step, which compiler/output does.
 */

/** Returns a regular expression that matches this text literally. */
export function escapeRegex(text: string): string {
  return text.replace(/[\\^$.|?*+()[\]{}]/g, '\\$&')
}

/** Escapes the characters that a URL cannot contain. */
export function escapeForUrl(text: string): string {
  return text.replace(/[^!-~]+|["<>\\]/gu, encodeURIComponent)
}
