/**
 * Escapes users' text, such as a path, for use in a regular expression or a URL of a site's
 * configuration. Quoting for nginx's own syntax is a later step, which compiler/output does.
 */

export { escapeRegex } from '../../../lib/pure/escape-regex.ts'

/** A lookahead that fails if a URL's path has a segment `.` or `..`, escaped or not. */
export const NO_DOT_SEGMENT = String.raw`(?![^?]*(?:/|%2f)(?:\.|%2e){1,2}(?:[/?]|%2f|$))`

/** Escapes the characters that a URL cannot contain. */
export function escapeForUrl(text: string): string {
  return text.replace(/[^!-~]+|["<>\\]/gu, encodeURIComponent)
}
