/** The rule for what a program passes as JSON: it arrives as it is, or the call throws. State machines use it for their own calls too. */

/** This is far below what the stack allows. */
const DEPTH_MAX = 500
const PATH_CHARS_MAX = 200

interface Problem {
  path: string
  readonly text: string
  readonly isRounded?: boolean
}

/** Unlike the other mistakes, such a number usually comes from the JSON of a request. */
export class RoundedId extends TypeError {}

/**
 * A `Date` passes, and arrives as a string. So do an `undefined` field, a `bigint`, and whatever else has `toJSON`.
 * @param name stands for the value in errors
 * @throws TypeError for what `JSON.stringify` would drop or falsify
 */
export function checkArguments(value: unknown, name: string): void {
  const problem = value === undefined ? null : problemOf(value, 0)
  if (problem === null) return
  const message = `${name}${problem.path.slice(0, PATH_CHARS_MAX)} ${problem.text}`
  throw problem.isRounded ? new RoundedId(message) : new TypeError(message)
}

/** The JSON of a request's option `json`; undefined if it has none. @throws TypeError */
export function argumentsJson(json: unknown): string | undefined {
  checkArguments(json, 'json')
  return JSON.stringify(json)
}

/** Whether this may be a 64-bit id that has lost its last digits. */
export function mayBeRoundedId(value: number): boolean {
  return Math.abs(value) >= 2 ** 53 && Math.abs(value) <= 2 ** 64
}

function problemOf(value: unknown, depth: number): Problem | null {
  switch (typeof value) {
    case 'number':
      if (mayBeRoundedId(value))
        return {
          path: '',
          text: `is ${value}, beyond 2^53, where numbers are rounded; send a string`,
          isRounded: true,
        }
      return Number.isFinite(value) ? null : unsendable(String(value), 'null or a string')
    case 'object':
      return value === null ? null : problemOfObject(value, depth)
    case 'undefined':
      return unsendable('undefined', 'null')
    case 'function':
    case 'symbol':
      return unsendable(`a ${typeof value}`, 'data')
    default:
      return null
  }
}

function problemOfObject(value: object, depth: number): Problem | null {
  if (depth > DEPTH_MAX)
    return { path: '', text: `is nested more than ${DEPTH_MAX} levels deep, or contains itself` }
  if (Array.isArray(value)) return problemOfItems(value, depth + 1)
  // The test does not name `Object.prototype`, of which a test runner or a frame has its own.
  const prototype = Object.getPrototypeOf(value)
  const isPlain = prototype === null || Object.getPrototypeOf(prototype) === null
  const problem = isPlain ? null : problemOfBuiltIn(value)
  if (problem !== null) return problem
  if ('toJSON' in value && typeof value.toJSON === 'function')
    return problemOf(value.toJSON(), depth + 1)
  if (isPlain || hasOnlyFields(value))
    return problemOfFields(value as Record<string, unknown>, depth + 1)
  const kind = `an instance of ${prototype.constructor?.name || 'a class'}`
  return unsendable(kind, 'a plain object, or give it a method toJSON')
}

/** Whether all data of an instance are in its public fields, as with an ORM's entity. A getter or a private field would be lost. */
function hasOnlyFields(instance: object): boolean {
  const isOrdinary = Object.prototype.toString.call(instance) === '[object Object]'
  if (!isOrdinary || Symbol.iterator in instance || Object.keys(instance).length === 0) return false
  const { getPrototypeOf, getOwnPropertyDescriptors } = Object
  for (let at = getPrototypeOf(instance); getPrototypeOf(at) !== null; at = getPrototypeOf(at)) {
    const hasGetter = Object.values(getOwnPropertyDescriptors(at)).some(({ get }) => get)
    if (hasGetter || String(at.constructor).includes('this.#')) return false
  }
  return true
}

/** Some of these have a `toJSON` that hides the mistake. */
function problemOfBuiltIn(value: object): Problem | null {
  const kind = Object.prototype.toString.call(value).slice('[object '.length, -1)
  if (ArrayBuffer.isView(value) || /^(?:(?:Shared)?ArrayBuffer|Blob|File)$/.test(kind))
    return unsendable(`binary data (${value.constructor.name})`, 'a string in base64')
  if (kind === 'Set' || kind === 'Map') return unsendable(`a ${kind}`, 'an array')
  const isInvalid = kind === 'Date' && Number.isNaN(Number(value))
  return isInvalid ? unsendable('an invalid Date', 'null') : null
}

function problemOfItems(items: readonly unknown[], depth: number): Problem | null {
  for (let at = 0; at < items.length; at++) {
    const problem = problemOf(items[at], depth)
    if (problem !== null) return below(`[${at}]`, problem)
  }
  return null
}

function problemOfFields(fields: Record<string, unknown>, depth: number): Problem | null {
  for (const name of Object.keys(fields)) {
    const field = fields[name]
    const problem = field === undefined ? null : problemOf(field, depth)
    if (problem !== null) return below(`.${name}`, problem)
  }
  return null
}

function below(step: string, problem: Problem): Problem {
  problem.path = step + problem.path
  return problem
}

function unsendable(what: string, instead: string): Problem {
  return { path: '', text: `is ${what}, which cannot be sent as JSON; send ${instead}` }
}
