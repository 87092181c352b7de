/**
 * Remembers what a host ran that was not in the cluster, so that a rollback can give it back. A
 * revision holds the pushed files only. An own version is what the host had at a path until a push
 * took the path over: its own file or link, its own edit of a pushed file, or nothing.
 *
 * The keys do not say why a file has left them. A push that deletes the file and a rollback to the
 * time before it was added give the same keys, but only the rollback may bring the host's own file
 * back. The log of revisions tells them apart, also for a host that has missed some of them.
 */

import type { Revision } from '../api-types.ts'
import type { PathEntry } from './path-entry.ts'
import { hostPathOf, isHostFile } from './release-files.ts'

export interface OwnVersion {
  readonly entry: PathEntry
  /** Log index of the release under which the host first had the file. */
  readonly from: number
  /** Log index of the release that took the path over. */
  readonly until: number
  /** `contentOf` what the cluster had for the path meanwhile; null if the path was not pushed. */
  readonly insteadOf: string | null
}

export interface OwnPath {
  /** Oldest first. */
  readonly versions: readonly OwnVersion[]
  /** `contentOf` what the companion has left at the path, if that did not come from the cluster. */
  readonly left: string | null
}

/** The content of `own-versions.json`. */
export interface OwnVersions {
  /** Log index of the release that was installed last. */
  readonly index: number
  readonly paths: Readonly<Record<string, OwnPath>>
  /** The `from` of each active file that is not pushed. */
  readonly firstSeen: Readonly<Record<string, number>>
}

export const NO_OWN_VERSIONS: OwnVersions = { index: 0, paths: {}, firstSeen: {} }

/** The log index of a release, and the revisions that the cluster keeps, newest first. */
export interface ReleaseHistory {
  readonly index: number
  readonly revisions: readonly Pick<
    Revision,
    'number' | 'index' | 'kind' | 'restored' | 'changes'
  >[]
}

export interface Return {
  /** Whether the path's latest change is a rollback or an undo. */
  readonly isRollback: boolean
  /** What the host had at the restored revision. Undefined: nothing of its own. */
  readonly entry: PathEntry | undefined
}

interface LoggedRevision {
  readonly number: number
  readonly index: number
  readonly isRollback: boolean
  readonly restored: number | null
  /** How the revision has changed each path. */
  readonly changes: ReadonlyMap<string, Revision['changes'][number]['kind']>
}

/** The revisions up to a release, with the paths that their files have on this host. */
export class RevisionLog {
  readonly #index: number
  /** Newest first. */
  readonly #revisions: readonly LoggedRevision[]

  /** @param folder the folder of nginx's main file */
  constructor({ index, revisions }: ReleaseHistory, folder: string) {
    this.#index = index
    this.#revisions = revisions
      .filter(revision => revision.index <= index)
      .map(({ number, index, kind, restored, changes }) => {
        const kinds = new Map<string, Revision['changes'][number]['kind']>()
        for (const change of changes.filter(({ name }) => isHostFile(name))) {
          const path = hostPathOf(change.name, folder)
          // A file whose readers change is deleted under one name and added under another.
          kinds.set(path, kinds.has(path) ? 'changed' : change.kind)
        }
        return { number, index, isRollback: kind === 'rollback', restored, changes: kinds }
      })
  }

  /**
   * Finds what a rollback gives back at a path.
   * @param insteadOf as in `OwnVersion`, for the release that is to be installed
   */
  returnOf(path: string, versions: readonly OwnVersion[], insteadOf: string | null): Return {
    const concerning = this.#revisions.filter(
      ({ isRollback, changes }) => isRollback || changes.has(path),
    )
    const seenUntil = versions.findLast(({ until }) => until < this.#index)?.until ?? 0
    let restored = concerning.find(({ index }) => index > seenUntil)?.restored ?? null
    const isRollback = restored !== null

    // The restored revision may itself be a rollback, or follow one.
    while (restored !== null) {
      const number = restored
      const start = this.#revisions.find(revision => revision.number <= number)?.index ?? 0
      const end = this.#revisions.findLast(revision => revision.number > number)?.index ?? 0
      const own = versions.find(each => each.until > start && each.insteadOf === insteadOf)
      if (own) return { isRollback, entry: own.from < end ? own.entry : null }
      restored = concerning.find(revision => revision.number <= number)?.restored ?? null
    }
    return { isRollback, entry: undefined }
  }

  /** Whether no revision has had the path since this version ended: only a trial push had it. */
  isOnlyTried(path: string, { until }: OwnVersion): boolean {
    const last = this.#revisions.find(({ changes }) => changes.has(path))
    if (last) return last.changes.get(path) === 'deleted' && last.index <= until
    return this.#revisions.length > 0 && this.isInReach(until)
  }

  /** Returns the log index at which the path was last added; undefined if that revision is not kept. */
  addedAt(path: string): number | undefined {
    return this.#revisions.find(({ changes }) => changes.get(path) === 'added')?.index
  }

  /** Whether a rollback can return to the time before this log index. */
  isInReach(index: number): boolean {
    const oldest = this.#revisions.at(-1)
    return oldest === undefined || oldest.number === 1 || oldest.index < index
  }
}
