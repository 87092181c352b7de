/**
 * Decides who may read a file of `config-sync push /etc/nginx`. Users and groups differ from host
 * to host, so a push does not store a file's owner and mode. It puts the file into one of three
 * classes of readers, and the first folder of the file's key in the store names that class. For
 * example, a file that only root may read gets a key below `etc-root/`, and mode 0600 on every
 * host.
 */

import { realpathSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { isWithin } from '../../../platform/settings/installation-paths.ts'

/** The classes, from the fewest readers to the most. `workers` is the group of nginx's workers. */
const READERS = ['root', 'workers', 'all'] as const
export type ReaderClass = (typeof READERS)[number]

/** The key of a file begins with one of these folders. */
export const FOLDER_BY_READERS = { root: 'etc-root', workers: 'etc-workers', all: 'etc' } as const
export const MODE_BY_READERS = { root: 0o600, workers: 0o640, all: 0o644 } as const

/** The permission bits of other users: to read a file, and to enter a directory. */
const READ = 0o4
const ENTER = 0o1

export function readersOfKey(name: string): ReaderClass {
  return READERS.find(readers => name.startsWith(`${FOLDER_BY_READERS[readers]}/`)) ?? 'root'
}

/**
 * Returns who may read a file on this host. A directory between /etc and the file may restrict the
 * readers further.
 * @param folder the folder of nginx's main file
 */
export function readersOfFile(path: string, folder: string): ReaderClass {
  const etc = realpathSync(dirname(folder))
  const file = realpathSync(path)
  const classes = [whoMay(READ, file)]
  for (
    let parent = dirname(file);
    parent !== etc && isWithin(parent, etc);
    parent = dirname(parent)
  )
    classes.push(whoMay(ENTER, parent))
  return READERS.find(readers => classes.includes(readers)) ?? 'root'
}

/**
 * Returns which class has the permission `right` (`READ` or `ENTER`) on a path. An owner or group other than root is
 * assumed to be that of nginx's workers.
 */
function whoMay(right: number, path: string): ReaderClass {
  const { mode, uid, gid } = statSync(path)
  if (mode & right) return 'all'
  const groupRight = right << 3
  return uid !== 0 || (gid !== 0 && mode & groupRight) ? 'workers' : 'root'
}
