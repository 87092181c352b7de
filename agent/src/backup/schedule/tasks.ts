/**
 * Defines the storage operations of scheduled backups: upload, list, delete and probe (test a new
 * destination). The agent calls them by name through `uploader.ts`, and they run in a child
 * process. A series is the cluster's folder in the storage, and a share is a directory on a network
 * file system.
 */
import { createHash, randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, readdir, readFile, realpath, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { codeOf } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { type Label, packAndEncrypt } from '../archive/archive.ts'
import {
  type FullBackup,
  findLogChain,
  fullBackupPath,
  listFullBackups,
  logFilePath,
  SERIES_FOLDER_PATTERN,
} from '../archive/names.ts'
import { openStorage } from '../storage/open.ts'
import { RETRY_FOR_MS } from '../storage/retries.ts'
import {
  type Storage,
  type StorageAccess,
  StorageError,
  storageLocationText,
} from '../storage/storage.ts'

/** Where a series is written, and for which public key it is encrypted. */
export interface BackupTarget {
  readonly access: StorageAccess
  readonly series: string
  readonly recipient: string
  /**
   * The input for the check that a share is mounted. It is null for a bucket, and for a directory
   * that is known to be on the hosts' own disks.
   */
  readonly share: MountCheck | null
}

/**
 * The timeouts of a probe are short, so that its error can still say what does not respond.
 */
const PROBE_OPTIONS = { retryForMs: RETRY_FOR_MS.probe, stallMs: 3_000 }
const DELETIONS_AT_ONCE = 8
/**
 * After this many transient failures in a row, the storage counts as down and deleting stops. The
 * remaining files are deleted in the next attempt.
 */
const DELETION_FAILURES_MAX = 3 * DELETIONS_AT_ONCE

/**
 * Caches the open storages, so that the tasks share their connections. The cache needs no limit,
 * because a child process serves only one schedule.
 */
const storages = new Map<string, Storage>()

export const TASKS = {
  /** Loads the code for a storage, without a request. */
  async load(access: StorageAccess): Promise<void> {
    await openStorage(access)
  },

  list: async (target: BackupTarget): Promise<FullBackup[]> =>
    listFullBackups(await openTargetStorage(target), target.series),

  /** Whether a directory that should be a share is on this host's own disk. */
  async isOnOwnDisk({ access: { place }, share }: BackupTarget): Promise<boolean> {
    if (place.kind !== 'directory' || share === null) return false
    return (await ownDiskOf(place.path, share.dataDirectory)) !== null
  },

  /**
   * Finds the uploaded log files that continue the Raft log after the index `after`. Returns the
   * last index that they contain, and their total size.
   */
  async logEnd(target: BackupTarget, after: number) {
    // The chain consists of the log files that continue the log without a gap.
    const { files } = await findLogChain(await openTargetStorage(target), target.series, after)
    const bytes = files.reduce((sum, file) => sum + file.bytes, 0)
    return { index: files.at(-1)?.index ?? after, bytes }
  },

  /** Encrypts and uploads log entries that begin at the index `first`. Returns the file's size. */
  async putLog(
    target: BackupTarget,
    label: Label,
    first: number,
    entries: Uint8Array,
  ): Promise<number> {
    const path = logFilePath(target.series, { ...label.manifest, first })
    const content = packAndEncrypt(
      label,
      { bytes: entries.length, content: [entries] },
      target.recipient,
    )
    return putVerified(await openTargetStorage(target), path, content)
  },

  /** Checks, encrypts and uploads a full backup. @param copy the path of the copied data */
  async putFull(target: BackupTarget, label: Label, copy: string): Promise<FullBackup> {
    const { verifyBackup } = await import('../verify.ts')
    await verifyBackup(copy).catch(error => {
      throw new Error(`the copy of this node's data is damaged: ${messageOf(error)}`)
    })
    const { timeMs, index } = label.manifest
    const path = fullBackupPath(target.series, label.manifest)
    const storage = await openTargetStorage(target, RETRY_FOR_MS.long)
    const data = { bytes: (await stat(copy)).size, content: createReadStream(copy) }
    const bytes = await putVerified(storage, path, packAndEncrypt(label, data, target.recipient))
    return { path, bytes, timeMs, index }
  },

  /**
   * Deletes the files that are not needed to restore the time `sinceMs` or a later time. The last
   * full backup before `sinceMs` is needed, and stays.
   */
  async prune(target: BackupTarget, sinceMs: number): Promise<void> {
    const { series } = target
    const storage = await openTargetStorage(target)
    const backups = await listFullBackups(storage, series)
    const firstRecent = backups.findIndex(({ timeMs }) => timeMs > sinceMs)
    const oldestKept = backups.at(firstRecent < 0 ? -1 : Math.max(0, firstRecent - 1))
    if (oldestKept === undefined) return

    const obsolete = backups.slice(0, backups.indexOf(oldestKept)).map(({ path }) => path)
    const newest = backups.at(-1)?.path ?? ''
    for await (const { name } of storage.list(`${series}full/`)) {
      const path = `${series}full/${name}`
      // A `.part` file is left by a leader that died during an upload. It is kept if it is newer
      // than the newest backup, because that upload may still be running.
      if (name.endsWith('.part') && path < newest) obsolete.push(path)
    }

    for await (const { name } of storage.list(`${series}log/`)) {
      const lastIndex = Number(/^(\d{16})-from-/.exec(name)?.[1])
      if (lastIndex > oldestKept.index) break
      if (!Number.isNaN(lastIndex)) obsolete.push(`${series}log/${name}`)
    }
    await removeAll(storage, obsolete)
  },

  /**
   * Tests a destination: writes, reads, lists and deletes a file. Creates a missing directory.
   * @param marker the name of a file that the leader leaves in the storage (`leaves` is true), and
   * that the other voters look for
   * @param dataDirectory this node's data directory
   */
  async probe(
    access: StorageAccess,
    { marker, leaves, recipient }: { marker: string; leaves: boolean; recipient: string },
    dataDirectory: string | null,
  ) {
    const { place } = access
    const isOnDataDisk =
      place.kind === 'directory' && (await prepareDirectory(place.path, dataDirectory))
    const storage = await openStorage(access, PROBE_OPTIONS)

    const path = `${marker}-${randomBytes(4).toString('hex')}`
    // The test file is an empty log file with a blank label.
    const manifest = { format: 0, kind: 'log', cluster: '', node: '', version: '' } as const
    const label = { manifest: { ...manifest, timeMs: 0, index: 0 }, keyFile: '', agentJson: '' }
    const names: string[] = []
    await putVerified(storage, path, packAndEncrypt(label, { bytes: 0, content: [] }, recipient))
    try {
      // The listing starts just before the marker's name, and ends with the test file.
      for await (const { name } of storage.list('', marker.slice(0, -1))) {
        if (name > path) break
        names.push(name)
      }
    } finally {
      await storage.remove(path)
    }

    if (!names.includes(path))
      throw new Error(
        `${storageLocationText(place)} accepted a test file, but does not list it. Backups need a storage that lists new files at once`,
      )
    if (leaves) await storage.put(marker, Readable.from([Buffer.from(marker)]))
    return { isOnDataDisk, seesMarker: leaves || names.includes(marker) }
  },

  remove: async (access: StorageAccess, path: string): Promise<void> =>
    (await openStorage(access, PROBE_OPTIONS)).remove(path),
}

/** Opens the target's storage, or reuses it. @throws Error if it is a share that is not mounted */
async function openTargetStorage(
  { access, series, share }: BackupTarget,
  retryForMs: number = RETRY_FOR_MS.short,
): Promise<Storage> {
  const { place } = access
  if (place.kind === 'directory' && share !== null) await requireMounted(place.path, series, share)
  const key = JSON.stringify([access, retryForMs])
  const storage = storages.get(key) ?? (await openStorage(access, { retryForMs }))
  storages.set(key, storage)
  return storage
}

/**
 * Deletes files, and goes on if one cannot be deleted.
 * @throws Error at the end, if any file is left
 */
export async function removeAll(storage: Storage, paths: readonly string[]): Promise<void> {
  let removed = 0
  let transientInARow = 0
  let firstProblem: string | null = null
  const remove = async (path: string): Promise<void> => {
    try {
      await storage.remove(path)
      removed++
      transientInARow = 0
    } catch (error) {
      firstProblem ??= `${path}: ${messageWithAdvice(error)}`
      if (error instanceof StorageError && error.isTransient) transientInARow++
    }
  }

  for (let start = 0; start < paths.length; start += DELETIONS_AT_ONCE) {
    await Promise.all(paths.slice(start, start + DELETIONS_AT_ONCE).map(remove))
    if (transientInARow >= DELETION_FAILURES_MAX) break
  }
  if (firstProblem === null) return
  throw new Error(
    `${paths.length - removed} of ${paths.length} old backup files could not be deleted; ${firstProblem}`,
  )
}

/**
 * Stores a file, reads it back, and returns its size. The cluster cannot decrypt the file, so the
 * encrypted bytes are compared.
 */
export async function putVerified(
  storage: Storage,
  path: string,
  content: AsyncIterable<Uint8Array>,
): Promise<number> {
  const sent = createHash('sha256')
  const received = createHash('sha256')
  let bytes = 0
  async function* counted() {
    for await (const chunk of content) {
      sent.update(chunk)
      bytes += chunk.length
      yield chunk
    }
  }

  await storage.put(path, counted())
  try {
    for await (const chunk of storage.get(path, bytes)) received.update(chunk)
    if (sent.digest().equals(received.digest())) return bytes
    throw new Error('the data read back from the storage differs from the data written')
  } catch (error) {
    await storage.remove(path).catch(() => null)
    throw error
  }
}

/**
 * Creates the backup directory. Refuses a directory whose files systemd, a repair or a purge would
 * delete.
 * @returns whether the directory is on this host's own disk
 */
async function prepareDirectory(directory: string, dataDirectory: string | null): Promise<boolean> {
  const isIn = (folder: string) => `${directory}/`.startsWith(`${folder}/`)
  if (dataDirectory !== null && (isIn(dataDirectory) || isIn(await realpath(dataDirectory)))) {
    throw new Error(
      `${directory} is inside raft_dir, which a repair or a purge deletes: choose another directory`,
    )
  }

  // With systemd's `PrivateTmp`, /tmp and /var/tmp are mounts of the service's own directories.
  const mounts = await readFile('/proc/self/mountinfo', 'utf8').catch(() => '')
  const privateTmp = ['/tmp', '/var/tmp'].filter(path => mounts.includes(`/tmp ${path} `))
  if (mounts.includes('/systemd-private-') && privateTmp.some(isIn)) {
    throw new Error(
      `${directory} is in the service's private temporary directory, which systemd deletes when the agent stops: choose another directory`,
    )
  }

  await mkdir(directory, { recursive: true, mode: 0o700 })
  return (await ownDiskOf(directory, dataDirectory)) !== null
}

const OWNER_HINT =
  'An installed agent runs as the user raft-nginx: on each voter, run "sudo chown raft-nginx: DIRECTORY". It cannot use /home and /root'
const SERVICE_HINT =
  'An installed agent can write only below /var/backups/raft-nginx. For another directory, on each voter create it for the user raft-nginx, add "[Service]" and "ReadWritePaths=DIRECTORY" with "sudo systemctl edit raft-nginx", and restart the service'

/** Returns an error's message with advice for the operator. */
export function messageWithAdvice(error: unknown): string {
  const message = messageOf(error)
  const code = codeOf(error instanceof StorageError ? error.cause : error)
  if (code === 'EACCES' || code === 'EPERM') return `${message}. ${OWNER_HINT}`
  // Node's recursive mkdir says ENOENT on a read-only file system.
  const isReadOnly = code === 'EROFS' || (Object(error).syscall === 'mkdir' && code === 'ENOENT')
  return isReadOnly ? `${message}. ${SERVICE_HINT}` : message
}

/**
 * Checks that the network file system (the share) that holds the scheduled backups is mounted. If
 * it is not, its mount point is an ordinary directory of this host. Backups to that directory would
 * seem to succeed, but would be lost together with the host. `tasks.ts` runs the check before it
 * uses a directory.
 *
 * A series is the folder that holds one cluster's backups. An "own disk" is the file system of this
 * node's data, or that of its operating system.
 */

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
async function ownDiskOf(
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
 * Checks that the share is mounted. If it is not, backups to its mount point would seem to succeed, but would be lost
 * with this host. A directory on this host's own disk passes the check only if it
 * contains the earlier backups. That is the case if this host is the share's file server, or if the
 * operator has chosen the local disk on purpose.
 * @throws Error for the operator
 */
async function requireMounted(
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
