/**
 * A sandbox shows the entries that the runtime directory had at its start. So when a database restarts, a state machine needs a new
 * sandbox to find its socket again. Other entries come and go too often to restart machines for them.
 */
import { readdir } from 'node:fs/promises'
import { codeOf } from '../../../../lib/os/files.ts'
import type { Mount } from './mounts.ts'

/** Returns a function that finds an entry which a machine may miss in a sandbox with these mounts. */
export function unseenBy(
  mounts: readonly Mount[],
): (now: readonly Mount[]) => Promise<Mount | undefined> {
  const seen = new Map(mounts.flatMap(({ path, version }) => (version ? [[path, version]] : [])))
  return async now => {
    for (const mount of now) {
      const { path, version } = mount
      if (version === undefined || version === seen.get(path)) continue
      if (await matters(path, seen.has(path))) return mount
    }
    return undefined
  }
}

/** A socket matters, and so does a directory that has one. A replaced directory also matters if it has anything else. */
function matters(path: string, isReplaced: boolean): Promise<boolean> {
  return readdir(path, { withFileTypes: true }).then(
    entries => entries.some(entry => isReplaced || entry.isSocket()),
    error => codeOf(error) === 'ENOTDIR',
  )
}
