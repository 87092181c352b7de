/** Sets of characters as bits: one for each ASCII character, 64 that all others share, and one for the end of the text. */
import type { Characters } from './syntax.ts'

const ASCII = (1n << 128n) - 1n
const BEYOND_ASCII = ((1n << 64n) - 1n) << 128n
export const ANY = ASCII | BEYOND_ASCII
export const END = 1n << 192n
export const NEWLINE = 1n << 10n

function range(first: number, last: number): bigint {
  if (first === last) return 1n << BigInt(first < 128 ? first : 128 + (first % 64))
  const ascii = first < 128 ? (2n << BigInt(Math.min(last, 127))) - (1n << BigInt(first)) : 0n
  return last < 128 ? ascii : ascii | BEYOND_ASCII
}

const DIGITS = range(48, 57)
const UPPER = range(65, 90)
const LOWER = range(97, 122)
const WORD = DIGITS | UPPER | LOWER | range(95, 95)
const SPACE = range(9, 13) | range(32, 32)
const ESCAPES: Readonly<Record<string, bigint>> = {
  '\\d': DIGITS,
  '\\D': ANY & ~DIGITS,
  '\\w': WORD,
  '\\W': ANY & ~WORD,
  '\\s': SPACE,
  '\\S': ANY & ~SPACE,
}

/** Beyond ASCII it may have too many characters, but never too few. */
export function setOf({ members, isNegated }: Characters, ignoreCase: boolean): bigint {
  let set = 0n
  for (const member of members) {
    if (typeof member === 'string') set |= ESCAPES[member] ?? 0n
    else set |= range(...member) | (ignoreCase && member[0] >= 128 ? otherCases(member[0]) : 0n)
  }
  if (ignoreCase) set |= ((set & UPPER) << 32n) | ((set & LOWER) >> 32n)
  return isNegated ? (ASCII & ~set) | BEYOND_ASCII : set
}

function otherCases(code: number): bigint {
  const character = String.fromCodePoint(code)
  return [character.toLowerCase(), character.toUpperCase()]
    .map(other => other.codePointAt(0) ?? code)
    .reduce((set, other) => set | range(other, other), 0n)
}

/** Its characters; null if they are more than `most`, or not all ASCII. */
export function listOf(set: bigint, most: number): string | null {
  if (set & BEYOND_ASCII) return null
  const bits = (set & ASCII).toString(2)
  let list = ''
  for (let at = bits.indexOf('1'); at >= 0; at = bits.indexOf('1', at + 1)) {
    list += String.fromCharCode(bits.length - 1 - at)
  }
  return list.length > most ? null : list
}

/** One of its characters, if possible one that paths usually have. */
export function exampleOf(node: Characters): string {
  const set = setOf(node, false)
  const usual = [...'x7X-/.'].find(each => set & range(each.charCodeAt(0), each.charCodeAt(0)))
  const [first = ''] = node.members
  return usual ?? (typeof first === 'string' ? ' ' : String.fromCodePoint(first[0]))
}
