/**
 * Guesses whether a ban or purge is automatic, that is, made by a program such as fail2ban. The
 * history keeps automatic changes in a separate list, so that they do not push out the changes of
 * people. A program may run as the same user as an operator, so the author alone does not tell them
 * apart. The guess also depends on what is written, and how often. A wrong guess loses nothing:
 * `undo` can take a change back from either list.
 */
import type { ChangedObject, Origin } from '../../../types/changes.ts'

/**
 * More bans or purges than this in one minute, all with the same author and notes, are taken to
 * come from a program.
 */
const PER_MINUTE_MAX = 10
/** A program's typical change has no message, and holds at most this many bans or purges. */
const ADDRESSES_MAX = 10
/** Matches one visitor: an address, or an IPv6 network with a prefix of at least 64 bits. */
const ONE_VISITOR = /^[^/]+$|\/(?:6[4-9]|[7-9]\d|1\d\d)$/

export class AutomaticChangeDetector {
  #minute = 0
  /**
   * The number of changes by origin (the author together with the notes, such as a message), in
   * this minute and in the previous one.
   */
  #counts = new Map<string, number>()
  #previousCounts = new Map<string, number>()

  /**
   * Counts the change, and returns whether it seems to be automatic.
   * @param isScoped whether the author is a token that is limited to certain rules, which is
   * typical of a program's token
   */
  countAndDetect(
    objects: readonly ChangedObject[],
    origin: Origin,
    isScoped: boolean,
    nowMs: number,
  ): boolean {
    if (!objects.every(isBanOrPurge)) return false
    if (this.#count(origin, nowMs) > PER_MINUTE_MAX) return true
    // `byHand` is the client's statement that a person has typed the command.
    if (origin.byHand) return false
    const isSmallWithoutMessage = origin.message === undefined && objects.length <= ADDRESSES_MAX
    return isScoped || objects.every(object => looksAutomatic(object, isSmallWithoutMessage))
  }

  /**
   * Counts a change, and returns its origin's count in this or the previous minute, whichever is
   * higher.
   */
  #count({ author, ...notes }: Origin, nowMs: number): number {
    const minute = Math.floor(nowMs / 60_000)
    if (minute !== this.#minute) {
      this.#previousCounts = minute === this.#minute + 1 ? this.#counts : new Map()
      this.#counts = new Map()
      this.#minute = minute
    }
    // `accessor` is the public id of the author's token.
    const key = JSON.stringify([author.accessor ?? author, notes])
    const count = (this.#counts.get(key) ?? 0) + 1
    this.#counts.set(key, count)
    return Math.max(count, this.#previousCounts.get(key) ?? 0)
  }
}

/**
 * Whether the object is a ban or a purge. A rule from a file of `raft-nginx apply` does not count,
 * since a person maintains that file. The rule's field `applied` names such a file.
 */
function isBanOrPurge({ kind, before, after }: ChangedObject): boolean {
  const { applied } = after ?? before ?? {}
  return (kind === 'deny' || kind === 'purge') && applied === undefined
}

/**
 * Returns true if a ban or purge looks as if a program has made it. That holds for:
 * - a purge in a small change without a message
 * - a ban of one visitor that is temporary, or is in a small change without a message
 * - a temporary ban of a network from an imported list (`source`)
 * @param isSmallWithoutMessage whether the change has no message and only a few objects
 */
function looksAutomatic(
  { kind, id, before, after }: ChangedObject,
  isSmallWithoutMessage: boolean,
): boolean {
  if (kind === 'purge') return isSmallWithoutMessage
  const { expires, source } = after ?? before ?? {}
  return ONE_VISITOR.test(id)
    ? isSmallWithoutMessage || expires !== undefined
    : Boolean(expires && source)
}
