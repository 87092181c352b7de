/**
 * Guards the data directory into which `restore.ts` restores a backup. The directory must be empty,
 * no agent may start on it until the restore is complete, and a failed restore leaves it empty
 * again.
 */

import { existsSync } from 'node:fs'
import { readFile, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { namesText } from '../lib/pure/format.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { isWithin } from '../platform/settings/installation-paths.ts'
import { makeDirectoryDurably, systemDisk, writeFileDurably } from '../store/log/disk.ts'
import { lockDirectory, UNFINISHED_RESTORE, unexpectedFiles } from '../store/log/identity-file.ts'

/**
 * The default gap between the end of a backup and the start of the restored log. The old cluster
 * has written further entries after the backup; with the gap, the new cluster uses none of their
 * indexes again. Clients that remember an index, for `cas` or a watch, then cannot mistake a new
 * entry for an old one.
 */
export const SKIP_INDEXES = 1_000_000_000

/** Absolute paths from the configuration of the node that is restored. */
export interface RestoreDirectories {
  readonly data: string
  /** The directory of the Raft log, inside or outside `data`. */
  readonly log: string
  /**
   * The configuration file. It may be in the directory `data`, which then still counts as empty.
   */
  readonly configFile: string
}

/** A restore was refused. The message is for the operator; nothing was changed. */
export class RestoreError extends Error {
  override readonly name = 'RestoreError'
}

/**
 * The empty data directory into which a backup is restored.
 *
 * While the restore runs, the directory contains the marker file `restore-unfinished`. Agents refuse to start there.
 * If the restore is interrupted, the next attempt finds the marker and deletes the incomplete files first.
 */
export class RestoreTarget {
  readonly #directories: RestoreDirectories
  readonly #lock: { release(): void }

  private constructor(directories: RestoreDirectories, lock: { release(): void }) {
    this.#directories = directories
    this.#lock = lock
  }

  /**
   * Locks the data directory, and writes the marker file.
   * @throws RestoreError unless the directories are empty or contain an interrupted restore
   */
  static async claim(directories: RestoreDirectories): Promise<RestoreTarget> {
    const { data, log } = directories
    const lock = await lockDirectory(data)
    try {
      const target = new RestoreTarget(directories, lock)
      const names = await systemDisk.list(data)
      refuseNodeData(data, names)
      if (names.includes(UNFINISHED_RESTORE)) await target.#deleteInterrupted()
      else await target.#requireEmpty()
      const marker = Buffer.from(`${JSON.stringify({ log })}\n`)
      await writeFileDurably(systemDisk, join(data, UNFINISHED_RESTORE), marker)
      return target
    } catch (error) {
      lock.release()
      throw error
    }
  }

  /** Makes the checks of `claim` for a preview, without a lock or a marker. @throws RestoreError */
  static async check(directories: RestoreDirectories): Promise<void> {
    const { data, log } = directories
    const target = new RestoreTarget(directories, { release: () => {} })
    const names = existsSync(data) ? await target.#namesInData() : []
    refuseNodeData(data, names)
    if (names.includes(UNFINISHED_RESTORE)) return
    requireNoFiles(data, names)
    if (existsSync(log)) await target.#requireEmptyLog()
  }

  /** Removes the marker, so that an agent can start. The identity file must have been written before. */
  async finish(): Promise<void> {
    const { data } = this.#directories
    await rm(join(data, UNFINISHED_RESTORE), { force: true })
    await systemDisk.syncDirectory(data)
    this.#lock.release()
  }

  /** Deletes everything that the restore has written. */
  async abandon(): Promise<void> {
    try {
      await this.#deleteContents()
      await rm(join(this.#directories.data, UNFINISHED_RESTORE), { force: true })
    } finally {
      this.#lock.release()
    }
  }

  async #requireEmpty(): Promise<void> {
    requireNoFiles(this.#directories.data, await this.#namesInData())
    await this.#requireEmptyLog()
  }

  async #requireEmptyLog(): Promise<void> {
    const { log } = this.#directories
    if (this.#logIsInsideData()) return
    await makeDirectoryDurably(systemDisk, log)
    // `unexpectedFiles` returns the names, except harmless ones and those in its second argument.
    const names = unexpectedFiles(await systemDisk.list(log), ['owner.lock'])
    requireNoFiles(log, names)
  }

  /** Deletes the files that an interrupted restore has left. */
  async #deleteInterrupted(): Promise<void> {
    const { data, log } = this.#directories
    const marker = await readFile(join(data, UNFINISHED_RESTORE), 'utf8')
    const markedLog = parsedOrNull(() => JSON.parse(marker).log)
    // The operator may have configured another log directory since the interrupted restore. Files
    // in that directory do not come from the restore, and must not be deleted.
    if (markedLog !== log) await this.#requireEmptyLog()
    await this.#deleteContents()
  }

  async #deleteContents(): Promise<void> {
    const { data, log } = this.#directories
    const names = (await this.#namesInData()).filter(name => name !== UNFINISHED_RESTORE)
    for (const name of names) await rm(join(data, name), { recursive: true, force: true })
    await systemDisk.syncDirectory(data)
    if (this.#logIsInsideData()) return
    for (const name of unexpectedFiles(await systemDisk.list(log), [])) {
      await rm(join(log, name), { recursive: true, force: true })
    }
    await systemDisk.syncDirectory(log)
  }

  /** Lists the names in the data directory, except locks and the configuration file. */
  async #namesInData(): Promise<string[]> {
    const { data, configFile } = this.#directories
    const allowed = dirname(configFile) === data ? [basename(configFile)] : []
    return unexpectedFiles(await systemDisk.list(data), allowed)
  }

  #logIsInsideData(): boolean {
    return isWithin(this.#directories.log, this.#directories.data)
  }
}

/** Refuses a directory with an identity file, which shows that it holds a node's data. */
function refuseNodeData(data: string, names: readonly string[]): void {
  if (names.includes('identity.json')) {
    throw new RestoreError(
      `${data} holds a node's data already; set another raft_dir, or empty this directory if you no longer need that data`,
    )
  }
}

function requireNoFiles(directory: string, names: readonly string[]): void {
  if (names.length === 0) return
  throw new RestoreError(
    `${directory} is not empty: it contains ${namesText(names.toSorted())}. Restore only into an empty directory`,
  )
}
