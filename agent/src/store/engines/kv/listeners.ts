import { latin1 } from '../../../lib/os/buffers.ts'
import type { EntryChanges, WatchTarget } from '../../api/kv/change.ts'

/** @param first the changes that concern the listener are at this log index or after it */
export type Listener = (first: number) => void

/**
 * Finds the listeners of a changed key. The cost grows with the number of different prefix lengths,
 * not with the number of listeners: for key `app/1` and prefixes of 2 and 4 bytes, it looks up
 * `app/1`, `ap` and `app/`.
 */
export class ChangeListeners {
  /** by key as text, one character per byte */
  readonly #byKey = new Map<string, Set<Listener>>()
  readonly #byPrefix = new Map<string, Set<Listener>>()
  /** number of different prefixes by their length */
  readonly #prefixLengths = new Map<number, number>()
  readonly #ofSessions = new Set<Listener>()

  #size = 0
  /** listeners to call at the next `notifyMarked` */
  #marked = new Set<Listener>()

  get size(): number {
    return this.#size
  }

  /** @returns a function that removes the listener */
  add(target: WatchTarget, listener: Listener): () => void {
    const remove = this.#add(target, listener)
    this.#size++
    let isListening = true
    return () => {
      if (!isListening) return
      isListening = false
      this.#size--
      remove()
    }
  }

  #add(target: WatchTarget, listener: Listener): () => void {
    if (target.kind === 'sessions') {
      this.#ofSessions.add(listener)
      return () => this.#ofSessions.delete(listener)
    }
    const text = latin1(target.bytes)
    if (target.kind === 'key') {
      insert(this.#byKey, text, listener)
      return () => remove(this.#byKey, text, listener)
    }
    if (insert(this.#byPrefix, text, listener)) {
      this.#prefixLengths.set(text.length, (this.#prefixLengths.get(text.length) ?? 0) + 1)
    }
    return () => this.#removePrefix(text, listener)
  }

  /** Marks the listeners that the changes of an entry concern. */
  markEntry({ changes, sessionsChanged }: EntryChanges): void {
    if (this.#size === 0) return
    if (sessionsChanged) addAll(this.#marked, this.#ofSessions)
    for (const { key } of changes) this.markKey(latin1(key))
  }

  /**
   * Marks the listeners of a changed key.
   * @param keyText the key as text, one character per byte
   */
  markKey(keyText: string): void {
    if (this.#byKey.size > 0) addAll(this.#marked, this.#byKey.get(keyText))
    for (const length of this.#prefixLengths.keys()) {
      if (length <= keyText.length) {
        addAll(this.#marked, this.#byPrefix.get(keyText.slice(0, length)))
      }
    }
  }

  /** Calls every marked listener once, and removes the marks. */
  notifyMarked(first: number): void {
    if (this.#marked.size === 0) return
    const marked = this.#marked
    this.#marked = new Set()
    for (const listener of marked) listener(first)
  }

  notifyAll(first: number): void {
    this.#marked = new Set()
    const all = new Set(this.#ofSessions)
    for (const listeners of this.#byKey.values()) addAll(all, listeners)
    for (const listeners of this.#byPrefix.values()) addAll(all, listeners)
    for (const listener of all) listener(first)
  }

  #removePrefix(text: string, listener: Listener): void {
    if (!remove(this.#byPrefix, text, listener)) return
    const left = (this.#prefixLengths.get(text.length) ?? 0) - 1
    if (left > 0) this.#prefixLengths.set(text.length, left)
    else this.#prefixLengths.delete(text.length)
  }
}

/** @returns whether it is the first listener under this name */
function insert(map: Map<string, Set<Listener>>, name: string, listener: Listener): boolean {
  const found = map.get(name)
  if (found !== undefined) {
    found.add(listener)
    return false
  }
  map.set(name, new Set([listener]))
  return true
}

/** @returns whether it was the last listener under this name */
function remove(map: Map<string, Set<Listener>>, name: string, listener: Listener): boolean {
  const found = map.get(name)
  if (found === undefined || !found.delete(listener) || found.size > 0) return false
  map.delete(name)
  return true
}

function addAll(into: Set<Listener>, listeners: ReadonlySet<Listener> | undefined): void {
  if (listeners === undefined) return
  for (const listener of listeners) into.add(listener)
}
