/** Finds what `JSON.parse` would change in silence: it rounds numbers, and keeps only the last of two equal keys. */

export interface JsonLoss {
  /** The path of the value, such as `items.0.id`. It is empty for the whole text. */
  readonly field: string
  /** Follows the field in a message. */
  readonly message: string
}

/** Says what is wrong with a number or a string, as the JSON text has it. Returns null if nothing is. */
export type LiteralCheck = (literal: string) => string | null

/** The limit of `toExponential`. */
const DIGITS_MAX = 101
/** A double keeps this many digits of any number. */
const DIGITS_KEPT = 15
/** This many digits identify a double. */
const DIGITS_OF_DOUBLE = 17
const SHOWN_MAX = 64
const FIELD_CHARS_MAX = 200
const WHOLE = /^-?\d+$/
/** With a shorter exponent, a number is within the range of doubles. */
const LONG_EXPONENT = /e[+-]?\d{3}/i
const ESCAPED_SURROGATE = /\\ud[89a-f]/i

const QUOTE = 0x22
const MINUS = 0x2d
const BACKSLASH = 0x5c

/** Where a scan is within the objects and arrays of a text. */
class Place {
  /** Those that have begun. An array has no `keys`, and `step` is the key or index of the present value. */
  readonly #open: { readonly keys: Set<string> | null; step: string | number }[] = []
  #expectsKey = false

  get path(): string {
    const steps = this.#open.slice(0, FIELD_CHARS_MAX).map(({ step }) => step)
    return steps.join('.').slice(0, FIELD_CHARS_MAX)
  }

  /** Takes a character outside of strings and numbers. */
  pass(character: string | undefined): void {
    if (character === '{' || character === '[') {
      this.#expectsKey = character === '{'
      this.#open.push({ keys: this.#expectsKey ? new Set() : null, step: 0 })
    } else if (character === '}' || character === ']') {
      this.#open.pop()
    } else if (character === ',') {
      const inner = this.#open.at(-1)
      this.#expectsKey = inner?.keys !== null
      if (inner?.keys === null) inner.step = Number(inner.step) + 1
    }
  }

  /** Takes a string or a number. */
  repeatsKey(literal: string): boolean {
    const inner = this.#expectsKey ? this.#open.at(-1) : undefined
    this.#expectsKey = false
    if (!inner?.keys) return false
    inner.step = textOf(literal)
    const { size } = inner.keys
    return inner.keys.add(inner.step).size === size
  }
}

/**
 * Returns the first key that an object has twice, or the first literal that `check` refuses.
 * For a text that is not valid JSON, it may throw or return anything.
 */
export function jsonLoss(json: string, check: LiteralCheck = () => null): JsonLoss | null {
  const place = new Place()
  for (let at = 0, end = 1; at < json.length; at = end++) {
    const code = json.charCodeAt(at)
    if (code === QUOTE) end = endOfString(json, at)
    else if (code === MINUS || isDigit(code)) end = endOfNumber(json, at)
    else {
      place.pass(json[at])
      continue
    }
    const literal = json.slice(at, end)
    const message = place.repeatsKey(literal) ? 'is given twice' : check(literal)
    if (message !== null) return { field: place.path, message }
  }
  return null
}

/** The loss as a sentence, such as `items.0.id: is given twice`. */
export function lossText({ field, message }: JsonLoss): string {
  return `${field || 'the value'}: ${message}`
}

/** @throws Error if an object of this valid JSON has a key twice */
export function requireUniqueKeys(json: string): void {
  const loss = jsonLoss(json)
  if (loss !== null) throw new Error(lossText(loss))
}

function textOf(literal: string): string {
  return literal.includes('\\') ? JSON.parse(literal) : literal.slice(1, -1)
}

function isDigit(code: number): boolean {
  return code >= 0x30 && code <= 0x39
}

function endOfString(json: string, start: number): number {
  for (let at = json.indexOf('"', start + 1); at !== -1; at = json.indexOf('"', at + 1)) {
    let slashes = 0
    while (json.charCodeAt(at - slashes - 1) === BACKSLASH) slashes++
    if (slashes % 2 === 0) return at + 1
  }
  return json.length
}

function endOfNumber(json: string, start: number): number {
  let end = start + 1
  while (isDigit(json.charCodeAt(end)) || '.eE+-'.includes(json[end] ?? ' ')) end++
  return end
}

/** Refuses a number that JavaScript would change. A 64-bit id is refused even if it happens to be exact, since the next one will not be. */
export const checkNumber: LiteralCheck = literal => {
  if (literal.charCodeAt(0) === QUOTE) return null
  if (literal.length <= DIGITS_KEPT && !LONG_EXPONENT.test(literal)) return null
  const size = Math.abs(Number(literal))
  const isId = size >= 2 ** 53 && size <= 2 ** 64 && WHOLE.test(literal)
  if (!isId && !isRounded(literal)) return null
  const why = isId ? 'is beyond 2^53, where numbers are rounded' : `would become ${Number(literal)}`
  return `the number ${literal.slice(0, SHOWN_MAX)} ${why}; send it as a string`
}

/** Refuses a string that UTF-8 cannot express. */
export const checkString: LiteralCheck = literal =>
  ESCAPED_SURROGATE.test(literal) && /\p{Surrogate}/u.test(textOf(literal))
    ? 'has half of a surrogate pair, which UTF-8 cannot store'
    : null

/** Whether the nearest double, printed with as many digits, is another number. So 0.1 is not rounded. */
export function isRounded(literal: string): boolean {
  const number = Number(literal)
  if (String(number) === literal) return false
  const digits = significantDigits(literal)
  if (digits.length > DIGITS_MAX || !Number.isFinite(number)) return true
  if (significantDigits(number.toExponential()) === digits) return false
  if (WHOLE.test(literal)) return BigInt(literal) !== BigInt(number)
  // Libraries with the algorithm Grisu2 print some fractions with a last digit that is not the nearest one.
  if (digits.length === DIGITS_OF_DOUBLE && Math.abs(number) < 1e9 && Math.abs(number) > 1e-300)
    return Number.isInteger(number)
  return significantDigits(number.toExponential(digits.length - 1)) !== digits
}

function significantDigits(literal: string): string {
  const [mantissa = ''] = literal.split(/e/i)
  return /[1-9](?:[0-9]*[1-9])?/.exec(mantissa.replace('.', ''))?.[0] ?? ''
}
