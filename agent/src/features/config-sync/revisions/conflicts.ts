/** Finds the changes of others that a push would undo. */

import type { Revision } from '../api-types.ts'
import { diffFiles, type Edits, formatDiff, type Manifest, manifestOf, printable } from './files.ts'
import { ConfigSyncRefusal, type PushRequest } from './requests.ts'
import type { Draft, LastChange, RevisionStore, State } from './store.ts'

export interface Push {
  readonly state: State
  readonly draft: Draft
  readonly edits: Edits
  readonly base: PushRequest['base']
}

/**
 * Returns the revision's record of the changes that its author has not seen.
 *
 * A push without a base, such as that of a pipeline's fresh checkout, cannot tell an edit from an
 * outdated file. It may replace files, as before there were revisions, but not delete them.
 * @throws ConfigSyncRefusal
 */
export async function checkConflicts(
  store: RevisionStore,
  push: Push,
  isForced: boolean,
): Promise<Pick<Revision, 'forced' | 'replaced'>> {
  const { state, edits, base } = push
  const unseen = await findUnseen(store, push)
  const refused = unseen.filter(name => base !== undefined || edits.get(name) === null)
  if (refused.length > 0 && !isForced) throw await conflictRefusal(store, push, refused)
  const lastChanges = new Map(state.head.lastChanges)
  return {
    forced: isForced ? unseen : [],
    replaced: unseen.map(name => ({ name, origin: describe(lastChanges.get(name)) })),
  }
}

/** Returns the names of the edited files whose stored version the author has not seen. */
async function findUnseen(store: RevisionStore, push: Push): Promise<string[]> {
  const { state, draft, edits, base } = push
  const known = await knownVersions(store, base)
  const stored = manifestOf(state.files)
  const lastChanges = new Map(state.head.lastChanges)
  return [...edits.keys()].filter(name => {
    const last = lastChanges.get(name)
    const isOwn = last?.kind === 'push' && hasSameAuthor(last, draft)
    if (last?.kind === 'initial' && !known?.has(name)) return false
    // Two people may share an account, so the directory counts too.
    const isFromHere = isOwn && last.directory === draft.directory
    if (known === null) return last !== undefined && !isFromHere
    // A command that was killed has not recorded its own push in its directory.
    const isUnnoted = isFromHere && draft.directory !== '' && base?.files !== undefined
    return known.get(name) !== stored.get(name) && !isUnnoted
  })
}

function hasSameAuthor(last: LastChange, { author, token }: Draft): boolean {
  return (author !== '' || token !== null) && last.author === author && last.token === token
}

/** Creates the refusal that says who has changed the files, and how. */
async function conflictRefusal(
  store: RevisionStore,
  { state, edits, base }: Push,
  names: readonly string[],
): Promise<ConfigSyncRefusal> {
  const only = <T>(all: ReadonlyMap<string, T | null>) =>
    new Map(
      [...all].filter(
        (entry): entry is [string, T] => names.includes(entry[0]) && entry[1] !== null,
      ),
    )
  const known = await knownVersions(store, base)
  const before = known === null ? only(edits) : await store.contents(only(known))
  const lastChanges = new Map(state.head.lastChanges)
  const lines = [
    base === undefined
      ? 'this push is not based on a pull, and would delete these files that others have pushed:'
      : `this push started from index ${base.index}, and would undo these changes of others:`,
    ...names.map(name => printable(`  ${name}: ${describe(lastChanges.get(name))}`)),
    formatDiff(await diffFiles(before, only(state.files))),
    'Nothing was written. Fetch these changes with "config-sync pull", or overwrite them with --force',
  ]
  return new ConfigSyncRefusal('CONFLICT', lines.join('\n'))
}

function describe(last: LastChange | undefined): string {
  if (last === undefined) return 'deleted'
  const { number, kind, author, token, directory } = last
  if (kind === 'keys' || kind === 'initial') return `revision ${number}, written as a key`
  const from = directory === '' ? '' : ` from ${directory}`
  return `revision ${number}, ${kind} by ${author || token || 'an unnamed client'}${from}`
}

async function knownVersions(store: RevisionStore, base: Push['base']): Promise<Manifest | null> {
  if (base === undefined) return null
  if (base.files !== undefined) return new Map(base.files.map(file => [file.name, file.sha256]))
  const revision = (await store.revisions()).find(({ index }) => index <= base.index)
  return store.manifest(revision?.number ?? 0)
}
