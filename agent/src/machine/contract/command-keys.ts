/**
 * Gives each command of a request with an `Idempotency-Key` a key of its own, by its position in the request. A repeated
 * request thus finds each result again. Keys and hashes are stored, so how they are made never changes.
 *
 * A repeated route sees newer data, so it may skip commands or change their order. Just before a command runs, `locate`
 * therefore moves it to the position of the stored result with its hash:
 *
 *     stored: create, order     repeated: order          gets the second result
 *                                         order, mail    mail runs, because the last stored result has matched
 *                                         mail           stays at the position of create, and so gets `KEY_REUSED`
 *
 * A command that has failed without a result leaves its position free, so that a repeated request can run it there.
 */
import { createHash, hash } from 'node:crypto'
import type { Idempotency } from '../../store/engines/state-machine.ts'

/** A database stores only this many bytes of a hash. */
export const REQUEST_HASH_BYTES = 16
/** The search for stored results passes this many free positions in a row. */
const FREE_POSITIONS_MAX = 16

export const KEY_REUSED_DETAIL =
  'this Idempotency-Key was used for a different command before. This command did not run, but the earlier request may have taken effect'

/** Returns the request hash of the result that is stored for a key, or null if there is none. */
export type StoredHashOf = (key: string) => Uint8Array | null

export interface CommandKey extends Idempotency {
  /**
   * Sets `key`. No other command may run between this call and the command.
   * @param hasKeysWith whether any stored key has this prefix. It saves most requests a lookup for each free position
   */
  readonly locate?: (storedHashOf: StoredHashOf, hasKeysWith?: (prefix: string) => boolean) => void
}

export class CommandKeys {
  readonly #key: string
  readonly #hashSuffix: string
  /** Of the commands that have ended without a result. */
  readonly #open: CommandKey[] = []
  #count = 0
  #keyDigest: string | null = null
  #positions: Positions | null = null

  /** @param hashSuffix tells callers apart who use the same key */
  constructor(key: string, hashSuffix = '') {
    this.#key = key
    this.#hashSuffix = hashSuffix
  }

  /** Call it before an author's route runs. Any other request has one command, which must match the first stored result. */
  allowSkipping(): void {
    this.#positions = new Positions()
  }

  next(requested: Uint8Array): CommandKey {
    const digest = createHash('sha256').update(requested).update(this.#hashSuffix).digest()
    const retried = this.#open.findIndex(({ requestHash }) => digest.equals(requestHash))
    if (retried >= 0) return this.#open.splice(retried, 1)[0] as CommandKey
    const number = this.#count++
    const commandKey = { key: this.#keyAt(number), requestHash: new Uint8Array(digest) }
    const positions = this.#positions
    if (positions === null) return commandKey

    const locate: CommandKey['locate'] = (storedHashOf, hasKeysWith) => {
      const mayHaveFurther = hasKeysWith?.(this.#furtherPrefix()) ?? true
      const position = positions.assign(number, hashText(digest), at => {
        const stored = at === 0 || mayHaveFurther ? storedHashOf(this.#keyAt(at)) : null
        return stored && hashText(stored)
      })
      commandKey.key = this.#keyAt(position)
    }
    return Object.assign(commandKey, { locate })
  }

  /** The route has got no result. If it proposes the same again, that is a retry and no further command. */
  reopen(commandKey: CommandKey): void {
    this.#open.push(commandKey)
  }

  #keyAt(position: number): string {
    return position === 0 ? this.#key : `${this.#furtherPrefix()}${position}`
  }

  /** How the keys after the first begin. It is a hash, because the client's key may already have the greatest length. */
  #furtherPrefix(): string {
    this.#keyDigest ??= hash('sha256', this.#key, 'base64url')
    return `${this.#keyDigest}#`
  }
}

type HashAt = (position: number) => string | null

/** Matches the commands of one run of a route with the results that other runs have stored. */
class Positions {
  /** By the command's number. A command keeps its position when it runs again, as after a batch that was not stored. */
  readonly #assigned = new Map<number, number>()
  readonly #taken = new Set<number>()
  /** The positions of the stored results that no command has matched, by hash, in ascending order. */
  readonly #unmatched = new Map<string, Set<number>>()
  /** The search goes on from this position, since another run may still be storing results. */
  #searchFrom = 0
  /** How many positions the route has skipped. */
  #skipped = 0
  /** The position at which a command has met the result of a different one. */
  #conflict: number | null = null

  /** @param number how many commands the route has called before this one */
  assign(number: number, requestHash: string, hashAt: HashAt): number {
    const assigned = this.#assigned.get(number)
    if (assigned !== undefined) return assigned
    // Commands that are under way together with a refused one must not run either.
    if (this.#conflict !== null && hashAt(this.#conflict) !== null) return this.#conflict

    let expected = Math.max(0, number + this.#skipped)
    while (this.#taken.has(expected)) expected++
    const stored = hashAt(expected)
    const match = stored === requestHash ? expected : this.#search(requestHash, expected, hashAt)
    this.#conflict = match === null && stored !== null ? expected : null
    if (this.#conflict !== null) return this.#conflict

    const position = match ?? expected
    // A match at an earlier position was not skipped after all.
    this.#skipped += position < expected ? -1 : position - expected
    this.#assigned.set(number, position)
    this.#taken.add(position)
    this.#unmatched.get(requestHash)?.delete(position)
    return position
  }

  /** Finds the next result with this hash, or else a skipped one: parallel commands arrive in any order. */
  #search(requestHash: string, expected: number, hashAt: HashAt): number | null {
    let end = Math.max(this.#searchFrom, expected)
    for (let position = this.#searchFrom; position <= end + FREE_POSITIONS_MAX; position++) {
      const stored = this.#taken.has(position) ? null : hashAt(position)
      if (stored === null) continue
      this.#unmatched.set(stored, (this.#unmatched.get(stored) ?? new Set<number>()).add(position))
      end = Math.max(end, position + 1)
    }
    this.#searchFrom = end

    const candidates = this.#unmatched.get(requestHash) ?? []
    for (const position of candidates) if (position > expected) return position
    const [firstSkipped = null] = candidates
    return firstSkipped
  }
}

function hashText(requestHash: Uint8Array): string {
  return Buffer.from(requestHash).toString('hex', 0, REQUEST_HASH_BYTES)
}
