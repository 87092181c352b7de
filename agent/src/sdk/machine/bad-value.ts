/** The error for a value that cannot be stored or sent. It names the value by its path. */

const KEY_CHARS_MAX = 80
/** An error shows only this many steps of a path. */
const STEPS_MAX = 24

export class BadValue extends TypeError {
  /**
   * @param chain the root, which is an object, and all values from there down to the bad one
   * @param problem follows the path, as in " is a function"
   */
  constructor(chain: readonly unknown[], problem: string) {
    const steps = chain.slice(1, STEPS_MAX + 1).map((child, at) => stepTo(child, chain[at]))
    const rest = chain.length > STEPS_MAX + 1 ? '…' : ''
    super(`${steps.join('').replace(/^\./, '')}${rest}${problem}`)
  }
}

/** The path is searched after a failure, so that a walk without one pays nothing for it. */
function stepTo(child: unknown, parent: unknown): string {
  const isChild = (value: unknown): boolean => Object.is(value, child)
  if (Array.isArray(parent)) return `[${parent.findIndex(isChild)}]`
  if (parent instanceof Set) return `.values()[${[...parent].findIndex(isChild)}]`
  if (parent instanceof Map) return stepIntoMap(parent, isChild)
  const fields = parent as Record<string, unknown>
  const name = Object.keys(fields).find(each => isChild(fields[each]))
  return name === undefined ? '' : fieldStep(name)
}

function stepIntoMap(map: Map<unknown, unknown>, isChild: (value: unknown) => boolean): string {
  let at = 0
  for (const [key, value] of map) {
    if (isChild(key)) return `.keys()[${at}]`
    if (isChild(value)) {
      if (typeof key === 'object' && key !== null) return `.values()[${at}]`
      return `.get(${typeof key === 'string' ? quote(key) : String(key)})`
    }
    at++
  }
  return ''
}

export function fieldStep(name: string): string {
  return /^[A-Za-z_$][\w$]{0,79}$/.test(name) ? `.${name}` : `[${quote(name)}]`
}

/** Quotes a user's text for a message, and cuts it if it is long. */
export function quote(text: string): string {
  return JSON.stringify(text.length > KEY_CHARS_MAX ? `${text.slice(0, KEY_CHARS_MAX)}…` : text)
}

/** Describes a value for an error, as in "a function" or "an instance of URL". */
export function kindOf(value: unknown): string {
  if (value === null || value === undefined) return String(value)
  if (typeof value !== 'object') return `a ${typeof value}`
  return `an instance of ${Object.getPrototypeOf(value)?.constructor?.name || 'a class'}`
}

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  return prototype === Object.prototype || prototype === null
}
