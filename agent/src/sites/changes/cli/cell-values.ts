/**
 * Guesses the type of a cell in an imported file. An import uses these guesses for a column that it
 * does not understand. A title such as `site` or `expires_note` does not tell whether the column
 * holds mere notes. So the import refuses the column only if its values could change what a row
 * means.
 */

const MONTH = String.raw`(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*\.?`
const WEEKDAY = '(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*'
const UNIT = '(?:[smhdwy]|ms|mo|hrs?|(?:sec|second|min|minute|hour|day|week|month|year)s?)'
const TIME_WORD = new RegExp(`^(?:${MONTH}|${WEEKDAY}|${UNIT}|p|pt|t|z|utc|gmt|[ap]m|st|nd|rd|th)$`)

/** Whether the text may be a date, a time of day, a duration or a number, in any usual notation. */
export function mayBeTime(text: string): boolean {
  const words = text.toLowerCase().match(/\p{L}+/gu) ?? []
  return /\d/.test(text) && words.every(word => TIME_WORD.test(word))
}

/**
 * Whether the text may be a host: a name with a dot, an address or a URL. A single word, such as
 * `blog`, does not count, because it is usually just a label.
 */
export function mayBeHost(text: string): boolean {
  return /^(?:https?:\/\/|\[|localhost\b)/i.test(text) || /^[^\s./]*\.[^\s.]\S*$/.test(text)
}

/** Whether the text may be a prefix length, a netmask, or the number of addresses in a network. */
export function mayBeLength(text: string): boolean {
  if (/^\/?\d+(?:\.0)?$/.test(text)) {
    const number = Number(text.replace('/', ''))
    return number <= 128 || number % 256 === 0
  }
  return /^\d+(?:\.\d+){3}$|^0x[\da-f]+$/i.test(text)
}

/** Whether the text may be a yes or a no, including the words of localized spreadsheets. */
export function mayBeSwitch(text: string): boolean {
  return /^(?:true|false|yes|no|[ynx01]|on|off|wahr|falsch|vrai|faux|verdadero|falso)$/i.test(text)
}
