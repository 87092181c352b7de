import type { Revision } from '../api-types.ts'
import { isHostFile } from '../companion/release-files.ts'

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
