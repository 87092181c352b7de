/** Users' text as words of nginx's configuration. */
import { quoted } from '../../../compiler/output/tables.ts'

export type Lines = readonly string[]

/** nginx has no escape for `$`. */
export const DOLLAR = 'rn_sd'
/** nginx refuses a word of 4,096 bytes. */
const WORD_BYTES_MAX = 4_000
const BARE = /^[\w/.:*=@+,-]+$/

/** For places in which nginx expands no variables, and for texts whose variables are ours. @throws Error if it is too long */
export function word(text: string): string {
  const result = BARE.test(text) ? text : quoted(text)
  if (Buffer.byteLength(result) <= WORD_BYTES_MAX) return result
  throw new Error(`"${text.slice(0, 40)}…" is too long for nginx`)
}

/** The text as it is, for a place in which nginx expands variables. Not quoted yet. */
export function inert(text: string): string {
  return text.replaceAll('$', () => `\${${DOLLAR}}`)
}

/** A regular expression for this text. */
export function pattern(text: string): string {
  return text.replace(/[\\^$.|?*+()[\]{}]/g, '\\$&')
}

/** Escapes what a URL cannot have. */
export function asUrl(text: string): string {
  return text.replace(/[^!-~]+|["<>\\]/gu, encodeURIComponent)
}

export function block(head: string, lines: Lines): string[] {
  return [`${head} {`, ...lines.map(line => line && `    ${line}`), '}']
}

export function when(condition: unknown, ...lines: Lines): Lines {
  return condition ? lines : []
}
