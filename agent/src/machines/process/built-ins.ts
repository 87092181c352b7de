/**
 * Keeps clients' data out of JavaScript's built-in objects. With the id `__proto__`, `users[id].name = name` gives a name to every
 * object of this process. Freezing the built-ins would break libraries, so such a write is found and undone.
 *
 * A function is never a client's data, so polyfills stay.
 */
import { output } from './output.ts'

type Fields = Record<string, unknown>

/** A field of a built-in object, with the data that was written into it. */
export interface Pollution {
  readonly owner: Fields
  readonly key: string
  readonly value: unknown
}

interface Watched {
  readonly owner: Fields
  /** The names of the object's methods. `methods` has their last values. */
  readonly keys: readonly string[]
  readonly methods: unknown[]
  /** What the state machine has added while it loaded. */
  added: readonly string[]
}

// A write may replace these too.
const { keys: keysOf, getOwnPropertyDescriptors, entries } = Object

function watch(object: unknown): Watched {
  const found = entries(getOwnPropertyDescriptors(object)).filter(
    ([, { value }]) => typeof value === 'function',
  )
  return {
    owner: object as Fields,
    keys: found.map(([key]) => key),
    methods: found.map(([, { value }]) => value),
    added: [],
  }
}

/** What an odd name reaches in a state: the prototypes, and the fields that a plain object inherits, such as `constructor`. */
const WATCHED: readonly Watched[] = [
  Object.prototype,
  Array.prototype,
  Map.prototype,
  Set.prototype,
  Function.prototype,
  ...watch(Object.prototype).methods,
].map(watch)

/**
 * Accepts the fields that the machine has added to built-in objects while it loaded. Call it before the first request, so that
 * none is a client's data.
 */
export function adoptBuiltIns(): void {
  for (const watched of WATCHED) watched.added = keysOf(watched.owner)
}

/** Undoes all writes, and returns them. */
export function takePollution(): Pollution[] {
  const found: Pollution[] = []
  for (const watched of WATCHED) takeFromMethods(watched, found)
  for (const { owner, added } of WATCHED) {
    for (const key of keysOf(owner)) {
      if (added.includes(key) || typeof owner[key] === 'function') continue
      found.push({ owner, key, value: owner[key] })
      delete owner[key]
    }
  }
  return found
}

function takeFromMethods({ owner, keys, methods }: Watched, found: Pollution[]): void {
  for (let at = 0; at < keys.length; at++) {
    const key = keys[at] as string
    const value = owner[key]
    if (typeof value === 'function') methods[at] = value
    else {
      // `push` may be the method that is gone.
      found[found.length] = { owner, key, value }
      Reflect.defineProperty(owner, key, methodField(methods[at]))
    }
  }
}

/** The descriptor has no prototype, because `Object.prototype` may have got a field such as `get`. */
function methodField(value: unknown): object {
  return { __proto__: null, value, writable: true, configurable: true }
}

function errorOf({ key }: Pollution): Error {
  return new TypeError(
    `the field ${JSON.stringify(key)} was written into a built-in object of JavaScript, probably through a name such as "__proto__" or "constructor". Keep entries that clients name in a Map`,
  )
}

/** Guards a command that runs for the first time. @throws if `act` has written into a built-in object */
export function keepingBuiltIns<Result>(act: () => Result): Result {
  let result: Result
  let first: Pollution | undefined
  try {
    result = act()
  } finally {
    first = takePollution()[0]
  }
  if (first !== undefined) throw errorOf(first)
  return result
}

/** Undoes and reports what queries, routes and timers have written into built-in objects. */
export function repairBuiltIns(): void {
  const [first] = takePollution()
  if (first !== undefined) output.addError('a query, route or timer', errorOf(first))
}
