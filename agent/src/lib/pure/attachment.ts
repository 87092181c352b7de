/** Reads and writes one value that is attached to an object. Nothing else can see the value, and a copy of the object lacks it. */
export interface Attachment<Owner extends object, Value> {
  /** An owner gets its value once. */
  set(owner: Owner, value: Value): void
  get(owner: unknown): Value | undefined
}

function identity(object: object): object {
  return object
}

/** A subclass adds its private fields to the object that the constructor of its base class returns. */
const Existing = identity as unknown as new (object: object) => object

/**
 * Works like a `WeakMap`, for owners that come and go by the thousand, such as requests. V8 keeps an entry of a `WeakMap` until the next
 * full garbage collection if its value refers to its key. A private field goes with its object.
 */
export function attachment<Owner extends object, Value>(): Attachment<Owner, Value> {
  class WithValue extends Existing {
    readonly #value: Value

    constructor(owner: Owner, value: Value) {
      super(owner)
      this.#value = value
    }

    static valueIn(owner: unknown): Value | undefined {
      const hasValue = typeof owner === 'object' && owner !== null && #value in owner
      return hasValue ? owner.#value : undefined
    }
  }
  return { set: (owner, value) => void new WithValue(owner, value), get: WithValue.valueIn }
}
