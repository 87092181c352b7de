/**
 * Records nginx's files in the cluster's history. A file may contain a password, so the history has
 * only its hash. The contents stay with the revisions, protected by the rights of the configuration
 * keys.
 */
import type { ChangedObject, Origin } from '../../../model/history/api-types.ts'
import { NOTE_LENGTH_MAX } from '../../../model/history/api-types.ts'
import { authorText } from '../../../model/history/words.ts'
import type { Revision } from '../api-types.ts'
import { changesBetween, type Manifest } from './files.ts'

export const NGINX_FILE = 'nginx-file'

/**
 * Limits the remembered writes, because writes that change nothing make no revision and would pile
 * up.
 */
const NOTED_WRITES_MAX = 256
/**
 * This many revisions from plain writes within this time count as the routine work of a program.
 */
const ROUTINE = { revisions: 10, withinMs: 600_000 }

export function fileObjects(before: Manifest, after: Manifest): ChangedObject[] {
  const stateOf = (sha256: string | undefined) => (sha256 === undefined ? null : { sha256 })
  return changesBetween(before, after).map(({ name }) => ({
    kind: NGINX_FILE,
    id: name,
    before: stateOf(before.get(name)),
    after: stateOf(after.get(name)),
  }))
}

/** Returns the files that exist before or after the changes. */
export function manifestAt(side: 'before' | 'after', objects: readonly ChangedObject[]): Manifest {
  return new Map(
    objects.flatMap(object => {
      const { sha256 } = object[side] ?? {}
      return typeof sha256 === 'string' ? [[object.id, sha256]] : []
    }),
  )
}

/** Adds the author and the message that a push or a rollback has in its body. */
export function withNotes(origin: Origin, notes: Pick<Revision, 'author' | 'message'>): Origin {
  const [claimed, message] = [notes.author, notes.message].map(text =>
    [...text.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]+/gu, ' ').trim()]
      .slice(0, NOTE_LENGTH_MAX)
      .join(''),
  )
  return { ...origin, ...(claimed && { claimed }), ...(message && { message }) }
}

/** Remembers who has written configuration keys directly on this leader since the last revision. */
export class PlainWriters {
  #writes: { readonly index: number; readonly origin: Origin }[] = []

  note(index: number, origin: Origin): void {
    this.#writes = [...this.#writes.slice(-NOTED_WRITES_MAX), { index, origin }]
  }

  /**
   * Returns the origin of the last write up to this log index, or null unless all those writes have
   * the same author.
   */
  take(index: number): Origin | null {
    const taken = this.#writes.filter(each => each.index <= index).map(({ origin }) => origin)
    this.#writes = this.#writes.filter(each => each.index > index)
    const authors = new Set(taken.map(({ author }) => authorText(author)))
    return authors.size === 1 ? (taken.at(-1) ?? null) : null
  }
}

/** @param revisions newest first, including the new revision */
export function isRoutine(revisions: readonly Pick<Revision, 'kind' | 'time'>[]): boolean {
  const [newest] = revisions
  const earlier = revisions.filter(({ kind }) => kind === 'keys')[ROUTINE.revisions]
  return (
    newest?.kind === 'keys' &&
    earlier !== undefined &&
    newest.time - earlier.time < ROUTINE.withinMs
  )
}
