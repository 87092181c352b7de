/**
 * Checks that the network file system (the share) that holds the scheduled backups is mounted. If
 * it is not, its mount point is an ordinary directory of this host. Backups to that directory would
 * seem to succeed, but would be lost together with the host. `tasks.ts` runs the check before it
 * uses a directory.
 *
 * A series is the folder that holds one cluster's backups. An "own disk" is the file system of this
 * node's data, or that of its operating system.
 */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { SERIES_FOLDER_PATTERN } from '../archive/names.ts'

/**
 * The input of the mount check. The check runs only for a directory that was a network share when
 * the schedule was set.
 */
export interface MountCheck {
  /** This node's data directory, or null if it keeps its data in memory. */
  readonly dataDirectory: string | null
  /** The newest full backup of the series, relative to the backup directory. */
  readonly lastBackup: string | null
}

const SYSTEM_DIRECTORIES = ['/', '/var']

/**
 * Tells whether a directory is on the file system of the node's data, on that of the operating
 * system, or on neither (null).
 */
export async function ownDiskOf(
  directory: string,
  dataDirectory: string | null,
): Promise<'data' | 'system' | null> {
  const device = await deviceOf(directory)
  if (device === null) return null
  if (dataDirectory !== null && device === (await deviceOf(dataDirectory))) return 'data'
  const systemDevices = await Promise.all(SYSTEM_DIRECTORIES.map(deviceOf))
  return systemDevices.includes(device) ? 'system' : null
}

/**
 * Checks that the share is mounted. A directory on this host's own disk passes the check only if it
 * contains the earlier backups. That is the case if this host is the share's file server, or if the
 * operator has chosen the local disk on purpose.
 * @throws Error for the operator
 */
export async function requireMounted(
  directory: string,
  series: string,
  { dataDirectory, lastBackup }: MountCheck,
): Promise<void> {
  const disk = await ownDiskOf(directory, dataDirectory)
  if (disk === null) return
  if (lastBackup === null) {
    // A new series has no backup yet. The folder of any series, even an older one, is then accepted
    // as proof that this is the right directory.
    if ((await readdir(directory)).some(name => SERIES_FOLDER_PATTERN.test(`${name}/`))) return
  } else {
    // On the data disk, the series' folder proves nothing, because a series that began with 1.2.0
    // may have a folder below an empty mount point. So the last backup itself must exist. On the
    // system's disk, the folder is enough: a stored schedule may name that disk, and the operator
    // may have moved single backup files elsewhere.
    const evidence = disk === 'data' ? lastBackup : series
    if ((await deviceOf(join(directory, evidence))) !== null) return
  }
  throw new Error(
    `the share is not mounted: ${directory} is on this host's own disk, and does not contain the earlier backups. Mount the share. To use this disk instead, run "raft-nginx backups set ${directory}"`,
  )
}

/** Returns the id of the file system that holds a path, or null if the path cannot be read. */
async function deviceOf(path: string): Promise<number | null> {
  const found = await stat(path).catch(() => null)
  return found?.dev ?? null
}
