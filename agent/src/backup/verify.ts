/**
 * Checks that a backup file is intact, after `raft-nginx backup FILE` has downloaded it and before
 * the leader uploads a scheduled one. The check is a file of its own, so that only its callers
 * load SQLite.
 */
import { readFile } from 'node:fs/promises'
import { readStart } from '../lib/os/files.ts'
import { loadDriver, openSqlite } from '../lib/os/sqlite-driver.ts'
import { SQLITE_HEADER } from '../lib/os/sqlite-files.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { decodeImage } from '../store/engines/attached/image.ts'

/** What a backup file contains. */
export interface BackupContents {
  /**
   * The format. `image` comes from an engine that keeps its data in memory. `other` comes
   * from an engine with a format of its own, and cannot be checked here.
   */
  readonly kind: 'sqlite' | 'image' | 'other'
  readonly clusterId: string | null
  /** The log index of the last entry that the backup contains. */
  readonly index: number | null
}

const IMAGE_HEADER = 'RNMI'

/**
 * Reads a whole backup file and checks it.
 * @throws Error that says what is damaged
 */
export async function verifyBackup(file: string): Promise<BackupContents> {
  const header = await readStart(file, SQLITE_HEADER.length)
  if (header.startsWith(SQLITE_HEADER)) return verifyDatabase(file)
  if (!header.startsWith(IMAGE_HEADER)) return { kind: 'other', clusterId: null, index: null }
  const { identity, position } = decodeImage(await readFile(file))
  return { kind: 'image', clusterId: identity.clusterId, index: position.index }
}

/** Whether SQLite's driver works. It does not if it was installed without its compiled code. */
export function hasDriver(): boolean {
  return parsedOrNull(loadDriver) !== null
}

function verifyDatabase(file: string): BackupContents {
  const db = openSqlite(file, { readonly: true, fileMustExist: true })
  try {
    db.pragma('trusted_schema = OFF')
    const result = String(db.pragma('integrity_check(1)', { simple: true }))
    if (result !== 'ok') throw new Error(result)

    // The table `_raft` holds the cluster's name and the applied index.
    const row = db
      .prepare<[], { clusterId: string; index: number }>(
        'SELECT cluster_id AS clusterId, applied_index AS "index" FROM _raft',
      )
      .get()
    if (row === undefined) throw new Error('table _raft, which names the cluster, is empty')
    return { kind: 'sqlite', ...row }
  } finally {
    db.close()
  }
}
