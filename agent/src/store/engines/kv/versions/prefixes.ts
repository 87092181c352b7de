import type { KeyScope } from '../../../api/kv/query.ts'

/** The prefixes whose keys have versions, in memory: every write asks for them. None begins with another. */
export class VersionedPrefixes {
  #all: readonly Uint8Array[] = []

  get isEmpty(): boolean {
    return this.#all.length === 0
  }

  replace(all: readonly Uint8Array[]): void {
    this.#all = all
  }

  /** The versioned prefix with which a key, or a longer prefix, begins. */
  find(key: Uint8Array): Uint8Array | null {
    for (const prefix of this.#all) if (startsWith(key, prefix)) return prefix
    return null
  }

  /** A versioned prefix that has keys in common with this prefix. */
  overlapping(prefix: Uint8Array): Uint8Array | null {
    return this.find(prefix) ?? this.#all.find(each => startsWith(each, prefix)) ?? null
  }

  /** Whether a key of the scope can have versions. */
  concern({ kind, bytes }: KeyScope): boolean {
    return (kind === 'key' ? this.find(bytes) : this.overlapping(bytes)) !== null
  }
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false
  for (let at = 0; at < prefix.length; at++) if (key[at] !== prefix[at]) return false
  return true
}
