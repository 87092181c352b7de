/**
 * Indexes the active redirects by the beginning of their paths and by host. Each change and each
 * lookup takes the same time at any size.
 */
import { Tally } from '../../../model/rules/kind.ts'
import type { Pattern } from '../pattern.ts'
import { exactKey, type OrderedRule, patternOf, startOf } from '../pattern-compiler.ts'

export interface RedirectRule extends OrderedRule {
  readonly to: string
  readonly dropQuery?: boolean | undefined
}

export interface Entry {
  readonly pattern: Pattern
  readonly rule: RedirectRule
}

/**
 * Returns the index key `PATH HOST`. No path contains a space, and a space sorts before every
 * character of a path.
 */
function keyOf(pattern: Pattern): string {
  const path = pattern.type === 'exact' ? exactKey(pattern.text, false) : startOf(pattern)
  return `${path.toLowerCase()} ${pattern.host}`
}

export class RedirectIndex {
  readonly #byId = new Map<string, Entry>()
  readonly #byKey = new Map<string, Entry[]>()
  /** The lengths of the indexed starts of prefixes and regular expressions. */
  readonly #lengths = new Tally<number>()
  readonly #hosts = new Map<string, number>()
  /** Two sorted lists of keys, some of which may be gone: a long one that seldom changes, and the newer keys. */
  #older: string[] = []
  #newer: string[] = []
  #isSorted = true
  #withScheme = 0

  /** The schemes that are worth trying, because they may be redirected differently. */
  get schemes(): readonly string[] {
    return this.#withScheme > 0 ? ['https', 'http'] : ['https']
  }

  get(id: string): Entry | undefined {
    return this.#byId.get(id)
  }

  get hasHosts(): boolean {
    return this.#hosts.size > 0
  }

  isNamed(host: string): boolean {
    return this.#hosts.has(host)
  }

  update(id: string, rule: RedirectRule | null): void {
    const old = this.#byId.get(id)
    this.#byId.delete(id)
    if (old !== undefined) this.#count(old, -1)
    if (rule === null || rule.dryRun) return
    const entry = { pattern: patternOf(id, rule), rule }
    this.#byId.set(id, entry)
    this.#count(entry, 1)
  }

  /** The entries with the same key. */
  beside({ pattern }: Entry): readonly Entry[] {
    return this.#byKey.get(keyOf(pattern)) ?? []
  }

  /**
   * Returns the entries that may match a request.
   * @param path the encoded path
   * @param query the query, as `queryKey` normalizes it
   */
  candidates(host: string, path: string, query: string): Entry[] {
    const hosts = this.isNamed(host) ? ['', host] : ['']
    let found: Entry[] = []
    for (const start of this.#starts(path, query)) {
      for (const each of hosts) {
        const entries = this.#byKey.get(`${start} ${each}`)
        if (entries !== undefined) found = found.concat(entries)
      }
    }
    return found
  }

  /** The hosts whose own rules may match, those of the narrowest rules first. */
  *hostsAt(path: string, query: string): Generator<string> {
    for (const start of this.#starts(path, query)) {
      for (const { pattern } of this.below(`${start} `)) if (pattern.host !== '') yield pattern.host
    }
  }

  /** The entries of all hosts whose paths begin with this text. */
  *below(text: string): Generator<Entry> {
    const start = text.toLowerCase()
    this.#sort()
    for (const keys of [this.#newer, this.#older]) {
      for (let at = firstFrom(keys, start); keys[at]?.startsWith(start); at++) {
        yield* this.#byKey.get(keys[at] as string) ?? []
      }
    }
  }

  #starts(path: string, query: string): string[] {
    const lower = path.toLowerCase()
    const lengths = this.#lengths.values().filter(length => length < lower.length)
    const starts = lengths.sort((a, b) => b - a).map(length => lower.slice(0, length))
    return query === '' ? [lower, ...starts] : [`${lower}?${query.toLowerCase()}`, lower, ...starts]
  }

  #count(entry: Entry, change: 1 | -1): void {
    const { scheme, host, type } = entry.pattern
    if (scheme !== '') this.#withScheme += change
    const key = keyOf(entry.pattern)
    const others = this.#byKey.get(key)
    const entries =
      change > 0 ? [...(others ?? []), entry] : (others ?? []).filter(each => each !== entry)
    if (entries.length > 0) this.#byKey.set(key, entries)
    else this.#byKey.delete(key)
    if (others === undefined) {
      this.#newer.push(key)
      this.#isSorted = false
      if (this.#newer.length > 2 * this.#byKey.size + 1000) this.#sort()
    }
    if (type !== 'exact') this.#lengths.add(key.indexOf(' '), change)
    const rules = (this.#hosts.get(host) ?? 0) + change
    if (host !== '' && rules > 0) this.#hosts.set(host, rules)
    else this.#hosts.delete(host)
  }

  #sort(): void {
    if (this.#isSorted) return
    this.#isSorted = true
    const current = (keys: string[]): string[] =>
      keys.sort().filter((key, at) => key !== keys[at - 1] && this.#byKey.has(key))
    this.#newer = current(this.#newer)
    if (this.#newer.length ** 2 <= 250 * this.#older.length) return
    this.#older = current(this.#older.concat(this.#newer))
    this.#newer = []
  }
}

/** The position of the first key that is not less than `text`. */
function firstFrom(keys: readonly string[], text: string): number {
  let low = 0
  let high = keys.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((keys[middle] as string) < text) low = middle + 1
    else high = middle
  }
  return low
}
