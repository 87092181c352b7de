import type { Lifetime } from './command.ts'
import { isReservedKey, type KvRow } from './row.ts'

/** Change of one key. The bytes are shared with other readers and must not be modified. */
export interface Change {
  readonly key: Uint8Array
  /** null: the key was deleted */
  readonly value: Uint8Array | null
  readonly flags: bigint
  /** the whole row after the change; null: deleted, or the source of the change does not know it */
  readonly row: KvRow | null
}

/**
 * What one log entry has changed. An entry that changes nothing, such as a failed comparison, has
 * no EntryChanges.
 */
export interface EntryChanges {
  readonly index: number
  /** in the order in which they were made */
  readonly changes: readonly Change[]
  /** whether a session was created or ended */
  readonly sessionsChanged: boolean
  /** lifetimes that were begun or renewed */
  readonly lifetimes: readonly Lifetime[]
}

/** What a watcher waits for. `sessions`: a session is created or ended. */
export type WatchTarget =
  { readonly kind: 'key' | 'prefix'; readonly bytes: Uint8Array } | { readonly kind: 'sessions' }

/**
 * The records of deployed state machines begin with this. They change with each of their commands, so they are announced
 * apart from the other reserved keys, for which most features of the agent would wake.
 */
export const MACHINE_DATA = 'machine-data/'
const MACHINE_DATA_KEY = Buffer.from(`\0${MACHINE_DATA}`)

/** Which reserved keys may have changed. */
export interface ReservedChanges {
  machineData: boolean
  others: boolean
}

/**
 * Collects the changes of one entry while it is executed. Changes of reserved keys are not
 * recorded, only that there were some: watchers must not see access tokens.
 */
export class ChangeRecorder {
  #changes: Change[] = []
  #sessionsChanged = false
  #lifetimes: Lifetime[] = []
  readonly #reserved: ReservedChanges = { machineData: false, others: false }

  set(key: Uint8Array, row: KvRow): void {
    if (this.#isReserved(key)) return
    const { value, flags } = row
    this.#changes.push({ key, value, flags, row })
  }

  delete(key: Uint8Array): void {
    if (this.#isReserved(key)) return
    this.#changes.push({ key, value: null, flags: 0n, row: null })
  }

  sessionChanged(): void {
    this.#sessionsChanged = true
  }

  lifetimeStarted(lifetime: Lifetime): void {
    this.#lifetimes.push(lifetime)
  }

  /** Drops the changes of this entry, because they were rolled back. */
  clear(): void {
    this.#changes = []
    this.#sessionsChanged = false
    this.#lifetimes = []
  }

  /** Returns the changes and starts anew; null if there are none. */
  take(index: number): EntryChanges | null {
    const isEmpty =
      this.#changes.length === 0 && !this.#sessionsChanged && this.#lifetimes.length === 0
    if (isEmpty) return null
    const taken = {
      index,
      changes: this.#changes,
      sessionsChanged: this.#sessionsChanged,
      lifetimes: this.#lifetimes,
    }
    this.clear()
    return taken
  }

  /** Since the last call. Not reset by `clear`. */
  takeReservedChanges(): ReservedChanges {
    const taken = { ...this.#reserved }
    this.#reserved.machineData = false
    this.#reserved.others = false
    return taken
  }

  #isReserved(key: Uint8Array): boolean {
    if (!isReservedKey(key)) return false
    const isMachineData = MACHINE_DATA_KEY.equals(key.subarray(0, MACHINE_DATA_KEY.length))
    this.#reserved[isMachineData ? 'machineData' : 'others'] = true
    return true
  }
}
