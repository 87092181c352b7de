/** Finds the changes of others that a push would undo. */

import { diffFiles, type Edits, formatDiff, type Manifest, manifestOf, printable } from './files.ts'
import { HistoryRefusal, type PushRequest } from './requests.ts'
import type { Draft, HistoryStore, LastChange, State } from './store.ts'

export interface Push {
  readonly state: State
  readonly draft: Draft
  readonly edits: Edits
  readonly base: PushRequest['base']
}

/** Names of the edited files whose stored version the author has not seen. */
export async function findConflicts(store: HistoryStore, push: Push): Promise<string[]> {
  const { state, draft, edits, base } = push
  const known = await knownVersions(store, base)
  const stored = manifestOf(state.files)
  const lastChanges = new Map(state.head.lastChanges)
  return [...edits.keys()].filter(name => {
    const last = lastChanges.get(name)
    const isOwn = last?.kind === 'push' && hasSameAuthor(last, draft)
    if (last?.kind === 'initial' && !known?.has(name)) return false
    const isFromHere = isOwn && last.directory === draft.directory
    if (known === null) {
      // Two people may share an account, so only the directory that has pushed a file may delete it.
      const mayEdit = edits.get(name) === null ? isFromHere : isOwn
      return last !== undefined && !mayEdit
    }
    // A command that was killed has not noted its own push in its directory.
    const isUnnoted = isFromHere && draft.directory !== '' && base?.files !== undefined
    return known.get(name) !== stored.get(name) && !isUnnoted
  })
}

function hasSameAuthor(last: LastChange, { author, token }: Draft): boolean {
  return (author !== '' || token !== null) && last.author === author && last.token === token
}

/** Says who has changed the files, and how. */
export async function conflictRefusal(
  store: HistoryStore,
  { state, edits, base }: Push,
  names: readonly string[],
): Promise<HistoryRefusal> {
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
      ? 'this push names no index that it started from, and would undo these changes:'
      : `this push started from index ${base.index}, and would undo these changes of others:`,
    ...names.map(name => printable(`  ${name}: ${describe(lastChanges.get(name))}`)),
    formatDiff(await diffFiles(before, only(state.files))),
    'Nothing was written. Take these changes with "config-sync pull", or overwrite them with --force',
  ]
  return new HistoryRefusal('CONFLICT', lines.join('\n'))
}

function describe(last: LastChange | undefined): string {
  if (last === undefined) return 'deleted'
  const { number, kind, author, token, directory } = last
  if (kind === 'keys' || kind === 'initial') return `revision ${number}, written as a key`
  const from = directory === '' ? '' : ` from ${directory}`
  return `revision ${number}, ${kind} by ${author || token || 'an unnamed client'}${from}`
}

async function knownVersions(store: HistoryStore, base: Push['base']): Promise<Manifest | null> {
  if (base === undefined) return null
  if (base.files !== undefined) return new Map(base.files.map(file => [file.name, file.sha256]))
  const revision = (await store.revisions()).find(({ index }) => index <= base.index)
  return store.manifest(revision?.number ?? 0)
}
