/** A terminal acts on these even between quotes: a pasted Ctrl-C starts a new command. */
const CONTROL = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu

/** Quotes a word for a POSIX shell, unless it needs no quotes. */
export function shellWord(word: string): string {
  return /^[\w.:,/-]+$/.test(word) ? word : shellQuoted(word)
}

/** Quotes a word for a POSIX shell. The only control characters in the result are the line feeds at the word's end. */
export function shellQuoted(word: string): string {
  // The shell would drop these line feeds from the output of printf.
  const end = /(?<!\n)\n*$/.exec(word)?.[0] ?? ''
  const body = word.slice(0, word.length - end.length)
  if (body.search(CONTROL) < 0) return singleQuoted(word)
  const escaped = body.replaceAll('\\', '\\\\').replaceAll('\n', '\\n').replace(CONTROL, octal)
  return `"$(printf %b ${singleQuoted(escaped)})"${end && singleQuoted(end)}`
}

function singleQuoted(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`
}

/** The bytes of a control character in UTF-8, as `printf %b` reads them. */
function octal(character: string): string {
  return encodeURIComponent(character).replace(/%(..)/g, (_, hex: string) => {
    const digits = Number.parseInt(hex, 16).toString(8)
    return `\\0${digits.padStart(3, '0')}`
  })
}
