/**
 * Lets the general history commands, `raft-nginx undo`, `rollback` and `diff`, work on the nginx
 * files of config sync. The history has only the files' hashes, so the contents come from the
 * stored revisions. An undo makes a new revision, like any other change.
 *
 * A revision is a numbered state of all files. In the history, a changed file is an object whose `id` is the file's
 * name, and whose `before` and `after` hold its hashes. The file's key in the store is the prefix plus that name. The
 * history can undo changes of rules by itself. For any other kind of object, such as these files, it calls an
 * `UndoHandler`.
 */

import { randomUUID } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { authorText } from '../../../types/change-words.ts'
import type { ChangedObject } from '../../../types/changes.ts'
import {
  CannotRevert,
  type HistoryClient,
  type UndoHandler,
  type UndoPlan,
} from '../../changes/recording/restoring.ts'
import {
  changesBetween,
  diffFiles,
  type Edits,
  editsBetween,
  type Files,
  manifestOf,
  withEdits,
} from './files.ts'
import { excludedAmong, mayChangeOwnFiles } from './own-files.ts'
import { manifestAt, NGINX_FILE } from './recording.ts'
import {
  DRAFT_DEFAULTS,
  type RevisionDraft,
  type RevisionStore,
  type StoredTrial,
} from './store.ts'

const STAYS_EXCLUDED = 'excluded nginx files, and their exclusions, stay as they are'
const NOT_READABLE = '(not shown: you may not read this file)'
const NOT_KEPT = 'config sync no longer keeps that content'
/**
 * The default message of an undo's revision. Without a message, the revision would look like an
 * ordinary push.
 */
const DEFAULT_MESSAGE = 'an undo or rollback; see "raft-nginx log nginx-file"'

export class FilesInHistory implements UndoHandler {
  readonly kind: string = NGINX_FILE
  readonly #store: RevisionStore
  readonly #prefix: string

  constructor(store: RevisionStore, prefix: string) {
    this.#store = store
    this.#prefix = prefix
  }

  /**
   * Returns the transaction that restores these files to their earlier state, or why that is
   * refused.
   */
  async planUndo(
    touched: readonly ChangedObject[],
    client: HistoryClient,
    backToMs?: number,
  ): Promise<UndoPlan> {
    const store = this.#store
    const state = await store.state()
    const isExcluded = excludedAmong(state.files.keys())
    const changedObjects = touched.filter(({ before, after }) => !isDeepStrictEqual(before, after))
    const objects = changedObjects.filter(({ id }) => !isExcluded(id))
    const left = objects.length < changedObjects.length ? [STAYS_EXCLUDED] : []
    const denied = objects.find(({ id }) => !client.may('write', this.#prefix + id))
    if (denied)
      throw new CannotRevert(`Permission denied: you may not write ${this.#prefix}${denied.id}`)

    // `newest` is the number of the newest revision. `canary` is a trial push, which only one
    // gateway runs; the undo withdraws it.
    const { newest, canary } = state.head

    // Files that were just written through `/v1/kv` are in no revision yet, and must not be
    // overwritten. A manifest maps file names to hashes.
    const unrecorded = changesBetween(await store.manifest(newest), manifestOf(state.files))
    if (objects.length > 0 && unrecorded.length > 0)
      throw new CannotRevert("nginx's files were written as keys a moment ago; try again")

    const contents = await store.contents(manifestAt('before', objects))
    const lost = objects.find(({ id, before }) => before !== null && !contents.has(id))
    // The other files may depend on the lost file, so none is restored.
    if (lost) throw new CannotRevert(`${NGINX_FILE} ${lost.id} cannot go back: ${NOT_KEPT}`)

    const restoring = new Map(objects.map(({ id }) => [id, contents.get(id) ?? null]))
    const files = withEdits(state.files, restoring)
    const edits = editsBetween(state.files, files)
    const withOwnFiles = await this.#revisionWithOwnFiles(files, backToMs)
    if (edits.size === 0) {
      // The history records no change without objects, so nothing would reach the companions.
      const note = `a host's own nginx files that pushes have deleted stay deleted; "raft-nginx config-sync rollback ${withOwnFiles}" gives them back`
      return { operations: [], objects: [], left: withOwnFiles === null ? left : [...left, note] }
    }

    // `author` is the identity that the agent has verified, and `claimed` is the unverified name that the client
    // supplied. A token's `accessor` is its public id.
    const { author, claimed = authorText(author), message = DEFAULT_MESSAGE } = client.origin
    const token = author.kind === 'token' ? author.name || (author.accessor ?? null) : null
    const draft: RevisionDraft = {
      ...DRAFT_DEFAULTS,
      kind: withOwnFiles === null ? 'push' : 'rollback',
      id: randomUUID(),
      author: claimed,
      token,
      message,
      restored: withOwnFiles ?? (await this.#lastRevisionWith(edits)),
    }

    const withdrawn: StoredTrial | null =
      canary?.state === 'running'
        ? { ...canary, state: 'withdrawn', reason: `rollback by ${claimed}` }
        : null
    const prepared = await store.prepareCommit(state, draft, edits, withdrawn)
    return { operations: prepared.operations, objects: prepared.objects, left }
  }

  /**
   * Returns the revision to which a rollback returns, if hosts may have had files of their own then
   * that were pushed and deleted since. Otherwise null.
   * @param files as the rollback leaves them
   */
  async #revisionWithOwnFiles(files: Files, backToMs: number | undefined): Promise<number | null> {
    if (backToMs === undefined) return null
    const revisions = await this.#store.revisions()
    const number = revisions.find(({ time }) => time <= backToMs)?.number
    if (number === undefined || !mayChangeOwnFiles(revisions, number)) return null
    // They differ if automatic changes stay.
    const differences = changesBetween(await this.#store.manifest(number), manifestOf(files))
    const isExcluded = excludedAmong(files.keys())
    return differences.every(({ name }) => isExcluded(name)) ? number : null
  }

  /**
   * Returns the newest revision in which the edited files were as the undo makes them. For these
   * files, each host returns to what it had of its own at that revision.
   */
  async #lastRevisionWith(edits: Edits): Promise<number> {
    const wanted = manifestOf(withEdits(new Map(), edits))
    for (const { number } of await this.#store.revisions()) {
      const manifest = await this.#store.manifest(number)
      if ([...edits.keys()].every(name => manifest.get(name) === wanted.get(name))) return number
    }
    return 0
  }

  /**
   * Adds a unified diff to each changed file that the client may read. The other files lose their hashes, because a hash is
   * enough to fetch a file's parts, or to write a stub for it (parts.ts).
   */
  async reveal(objects: readonly ChangedObject[], client: HistoryClient): Promise<ChangedObject[]> {
    const revealed: ChangedObject[] = []
    for (const object of objects) {
      const mayRead = client.may('read', this.#prefix + object.id)
      const patch = mayRead ? await this.#patchOf(object) : NOT_READABLE
      const { before, after } = object
      const shown = mayRead ? object : { ...object, before: before && {}, after: after && {} }
      const side = after === null ? 'before' : 'after'
      revealed.push({ ...shown, [side]: { ...shown[side], patch } })
    }
    return revealed
  }

  async #patchOf(object: ChangedObject): Promise<string> {
    const old = manifestAt('before', [object])
    const next = manifestAt('after', [object])
    const before = await this.#store.contents(old)
    const after = await this.#store.contents(next)
    if (before.size < old.size || after.size < next.size) return `(not shown: ${NOT_KEPT})`
    const [diff] = await diffFiles(before, after, this.#store.parts.read)
    return diff?.hidden ? `(not shown: ${diff.hidden})` : (diff?.patch ?? '')
  }
}
