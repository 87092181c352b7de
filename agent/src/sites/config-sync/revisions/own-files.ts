import type { Revision } from '../api-types.ts'
import { EXCLUDED_FOLDER, isExclusion, isHostFile } from '../companion/release-files.ts'
import type { Edits, Files } from './files.ts'

/**
 * Whether a rollback can change a host although the keys already equal the restored revision. That
 * is so if a host's own file was pushed and deleted in between.
 * @param revisions newest first
 */
export function mayChangeOwnFiles(revisions: readonly Revision[], restored: number): boolean {
  const [newest] = revisions
  if (newest?.kind === 'rollback' && newest.restored === restored) return false
  return revisions.some(
    ({ number, changes }) =>
      number > restored &&
      // Only such a rollback has no changes.
      (changes.length === 0 ||
        changes.some(({ kind, name }) => kind === 'deleted' && isHostFile(name))),
  )
}

// A path that `push --exclude` has named stays each host's own. The cluster remembers it as an empty configuration key, such
// as `excluded/nginx/conf.d/own.conf`, so that it holds for every later push and every host. An excluded directory covers all
// below it. Only the removal of that key ends an exclusion: a rollback or an undo neither removes nor restores it.

/** Returns a test of whether a name is an exclusion, or a file that the exclusions among these names cover. */
export function excludedAmong(names: Iterable<string>): (name: string) => boolean {
  const exclusions = [...names].filter(isExclusion)
  return name => {
    if (!isHostFile(name)) return isExclusion(name)
    const own = name.replace(/^[^/]+/, EXCLUDED_FOLDER)
    return exclusions.some(exclusion => covers(exclusion, own))
  }
}

export function covers(exclusion: string, name: string): boolean {
  return `${name}/`.startsWith(`${exclusion}/`)
}

/** Returns the edits that a rollback or an undo may make to these files. */
export function withoutExcluded(edits: Edits, files: Files): Edits {
  const isExcluded = excludedAmong(files.keys())
  return new Map([...edits].filter(([name]) => !isExcluded(name)))
}
