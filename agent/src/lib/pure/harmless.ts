/**
 * Shows the characters that a terminal acts on as escapes such as `\u001b`. Inside a string of JSON, or a double-quoted one of YAML,
 * the escape means the same as the character.
 */

/** Control characters, marks of direction and line separators. Not the joiners that emoji and some scripts need. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu
const CONTROL_WITHIN_LINES = new RegExp(String.raw`(?![\t\n]|\r\n)${CONTROL.source}`, 'gu')
const CONTROL_WITHIN_LINE = new RegExp(String.raw`(?!\t)${CONTROL.source}`, 'gu')

/** For text of several lines. It keeps tabs and line ends. */
export function harmlessLines(text: string): string {
  return text.replace(CONTROL_WITHIN_LINES, escaped)
}

/** For text that must stay on one line. It keeps tabs. */
export function harmlessLine(text: string): string {
  return text.replace(CONTROL_WITHIN_LINE, escaped)
}

/** For text whose width matters. It also shows tabs and all invisible characters. */
export function harmless(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu, escaped)
}

function escaped(found: string): string {
  return found
    .split('')
    .map(unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
    .join('')
}
