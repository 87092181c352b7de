import { useLayoutEffect, useState } from 'preact/hooks'

/** A value that several components show. */
export class Store<Value> {
  #value: Value
  readonly #listeners = new Set<() => void>()

  constructor(value: Value) {
    this.#value = value
  }

  /** Text that outlasts a reload. */
  static kept(storage: 'localStorage' | 'sessionStorage', name: string): Store<string> {
    const store = new Store('')
    try {
      store.set(window[storage].getItem(name) ?? '')
      store.listen(() => window[storage].setItem(name, store.value))
    } catch {
      // A browser that blocks cookies has no storage either.
    }
    return store
  }

  get value(): Value {
    return this.#value
  }

  set(value: Value): void {
    this.#value = value
    for (const listener of this.#listeners) listener()
  }

  /** @returns a function that removes the listener */
  listen(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }
}

/** Renders the component again whenever the value changes. */
export function useStore<Value>(store: Store<Value>): Value {
  const [, setCount] = useState(0)
  useLayoutEffect(() => store.listen(() => setCount(count => count + 1)), [store])
  return store.value
}
