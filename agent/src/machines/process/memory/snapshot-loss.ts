/** Finds the usual ways in which a snapshot loses data without an error. */
import { createHash } from 'node:crypto'
import { inspect } from 'node:util'

const IN_FULL = { depth: null, maxArrayLength: null, maxStringLength: null, sorted: true }

/** A snapshot has looped over Maps with fields. */
export class MapFields extends Error {
  readonly maps: Set<object> = new Set()

  constructor() {
    super('a Map has fields, as from map[key] = value, so the snapshot loses them')
  }

  /** A hash of the names and present values of the fields. */
  get digest(): string {
    const hash = createHash('sha256')
    for (const map of this.maps) hash.update(inspect({ ...map }, IN_FULL))
    return hash.digest('hex')
  }
}

interface Watched<Result> {
  readonly result: Result
  /** Describes the first loss. The error's stack has the author's line. */
  readonly loss: Error | null
}

export function watchLosses<Result>(act: () => Result): Watched<Result> {
  const { result: inner, loss } = watchFields(() => watchJson(act))
  return { result: inner.result, loss: inner.loss ?? loss }
}

/** `map[key] = value` makes a field, which a loop over the `Map` leaves out. So does the `defineMachine` in a bundle of 1.5.0. */
function watchFields<Result>(act: () => Result): Watched<Result> {
  const { prototype } = Map
  const entries = prototype[Symbol.iterator]
  let loss: MapFields | null = null
  prototype[Symbol.iterator] = function () {
    if (Object.getPrototypeOf(this) === prototype && Object.keys(this).length > 0) {
      loss ??= new MapFields()
      loss.maps.add(this)
    }
    return entries.call(this)
  }
  try {
    const result = act()
    return { result, loss }
  } finally {
    prototype[Symbol.iterator] = entries
  }
}

/** `JSON.stringify` writes a `Map` or `Set` as `{}`. */
function watchJson<Result>(act: () => Result): Watched<Result> {
  const { stringify } = JSON
  let loss: Error | null = null
  let isWatched = false
  // `toJSON` costs nothing for other values, unlike a replacer.
  function toJSON(this: ReadonlySet<unknown>, key: string): unknown {
    const what = `the ${this instanceof Map ? 'Map' : 'Set'}${key && ` in the field ${key}`}`
    if (isWatched && this.size > 0)
      loss ??= new Error(`JSON.stringify writes ${what} as {}, so the snapshot loses it`)
    return this
  }
  const prototypes = [Map.prototype, Set.prototype].filter(prototype => !('toJSON' in prototype))
  for (const prototype of prototypes)
    Object.defineProperty(prototype, 'toJSON', { value: toJSON, configurable: true })
  JSON.stringify = (value, replacer, space) => {
    isWatched = typeof replacer !== 'function'
    return stringify(value, replacer as never, space)
  }
  try {
    const result = act()
    return { result, loss }
  } finally {
    JSON.stringify = stringify
    for (const prototype of prototypes) Reflect.deleteProperty(prototype, 'toJSON')
  }
}
