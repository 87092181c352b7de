/** Who may read a file of a pushed /etc/nginx. Users and groups differ from host to host, so only this much is pushed. */

import { realpathSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { isWithin } from '../../../config/installation-paths.ts'

/** From the fewest to the most. `workers` is the group of nginx's workers. */
const READERS = ['root', 'workers', 'all'] as const
export type Readers = (typeof READERS)[number]

/** The key of a file begins with one of these folders. */
export const FOLDER_FOR = { root: 'etc-root', workers: 'etc-workers', all: 'etc' } as const
export const MODE_FOR = { root: 0o600, workers: 0o640, all: 0o644 } as const

const READ = 0o4
const ENTER = 0o1

export function readersOfKey(name: string): Readers {
  return READERS.find(readers => name.startsWith(`${FOLDER_FOR[readers]}/`)) ?? 'root'
}

/** The folders on the way to the file count too. @param folder of nginx's main file */
export function readersOfFile(path: string, folder: string): Readers {
  const etc = realpathSync(dirname(folder))
  const file = realpathSync(path)
  const found = [whoMay(READ, file)]
  for (let each = dirname(file); each !== etc && isWithin(each, etc); each = dirname(each))
    found.push(whoMay(ENTER, each))
  return READERS.find(readers => found.includes(readers)) ?? 'root'
}

function whoMay(right: number, path: string): Readers {
  const { mode, uid, gid } = statSync(path)
  if (mode & right) return 'all'
  return uid !== 0 || (gid !== 0 && mode & (right << 3)) ? 'workers' : 'root'
}
