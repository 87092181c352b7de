/** Shows control characters, marks of direction and line separators as escapes, in the form of JSON. */
export function harmless(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu, escaped)
}

/** The same for whole lines: it keeps tabs and line ends, and the joiners that emoji and some scripts need. */
export function harmlessLines(text: string): string {
  return text.replace(/(?![\t\n]|\r\n)[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, escaped)
}

function escaped(found: string): string {
  return found
    .split('')
    .map(unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
    .join('')
}
