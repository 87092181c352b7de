/**
 * Records the revisions of config sync in the cluster's history, which `raft-nginx log` shows. A
 * file may contain a password, so the history has only its hash; the contents stay with the
 * revisions, where only callers who may read the file get them. A revision is a numbered state of
 * the configuration keys, the keys of the store that hold the nginx files.
 *
 * A plain write changes a configuration key through `/v1/kv` instead of a push; its revision has
 * the kind `keys`. A `Manifest` maps each file's name to its hash. An `Origin` is the history's
 * record of who made a change.
 */

import { authorText } from '../../../types/change-words.ts'
import type { ChangedObject, Origin } from '../../../types/changes.ts'
import { NOTE_LENGTH_MAX } from '../../../types/changes.ts'
import type { Revision } from '../api-types.ts'
import { changesBetween, type Manifest } from './files.ts'

/**
 * The object kind under which the cluster's history lists a changed nginx file.
 */
export const NGINX_FILE = 'nginx-file'

/**
 * The maximum number of plain writes that `PlainWriters` remembers. The list is emptied when a
 * revision is made. A write that changes nothing causes no revision, so without a limit the list
 * could grow for ever.
 */
const NOTED_WRITES_MAX = 256
/**
 * If plain writes cause more than `revisions` revisions within `withinMs`, the writer is assumed to
 * be a program and not a person.
 */
const AUTOMATED_WRITES = { revisions: 10, withinMs: 600_000 }

/** Returns a history object for each changed file, with its hash before and after. */
export function fileObjects(before: Manifest, after: Manifest): ChangedObject[] {
  const stateOf = (sha256: string | undefined) => (sha256 === undefined ? null : { sha256 })
  return changesBetween(before, after).map(({ name }) => ({
    kind: NGINX_FILE,
    id: name,
    before: stateOf(before.get(name)),
    after: stateOf(after.get(name)),
  }))
}

/** Returns the hashes that the changed files had before, or after, a change in the history. */
export function manifestAt(side: 'before' | 'after', objects: readonly ChangedObject[]): Manifest {
  return new Map(
    objects.flatMap(object => {
      const { sha256 } = object[side] ?? {}
      return typeof sha256 === 'string' ? [[object.id, sha256]] : []
    }),
  )
}

/**
 * Adds the author and message of a push or rollback to its origin, each as one short line. The author goes into the
 * field `claimed`, because the client supplies that name and it is not verified.
 */
export function withNotes(origin: Origin, notes: Pick<Revision, 'author' | 'message'>): Origin {
  const [claimed, message] = [notes.author, notes.message].map(text =>
    [...text.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]+/gu, ' ').trim()]
      .slice(0, NOTE_LENGTH_MAX)
      .join(''),
  )
  return { ...origin, ...(claimed && { claimed }), ...(message && { message }) }
}

/** Remembers who has made plain writes on this leader since the last revision. */
export class PlainWriters {
  #writes: { readonly index: number; readonly origin: Origin }[] = []

  note(index: number, origin: Origin): void {
    this.#writes = [...this.#writes.slice(-NOTED_WRITES_MAX), { index, origin }]
  }

  /**
   * Forgets the writes up to this log index, and returns the origin of the last of them. Returns
   * null if there were no writes, or if they have different authors.
   */
  take(index: number): Origin | null {
    const taken = this.#writes.filter(write => write.index <= index).map(({ origin }) => origin)
    this.#writes = this.#writes.filter(write => write.index > index)
    const authors = new Set(taken.map(({ author }) => authorText(author)))
    return authors.size === 1 ? (taken.at(-1) ?? null) : null
  }
}

/**
 * Tells whether the newest revision is one of many recent plain writes. The history marks such a
 * change as automatic.
 * @param revisions newest first, including the new revision
 */
export function looksAutomated(revisions: readonly Pick<Revision, 'kind' | 'time'>[]): boolean {
  const [newest] = revisions
  const earlier = revisions.filter(({ kind }) => kind === 'keys')[AUTOMATED_WRITES.revisions]
  return (
    newest?.kind === 'keys' &&
    earlier !== undefined &&
    newest.time - earlier.time < AUTOMATED_WRITES.withinMs
  )
}
