/**
 * Implements `raft-nginx restore` from a scheduled backup: it fills the data directory of one node,
 * and leaves the rest of the host alone. Containers need this, because `init --from` cannot set
 * them up.
 */
import { tmpdir } from 'node:os'
import { did } from '../../cli/changes.ts'
import type { Context } from '../../cli/context.ts'
import { addToKeyFile, parseKeyFile } from '../../platform/key-file.ts'
import type { Config } from '../../platform/settings/config.ts'
import { previewRestore, type RestoreResult, restore } from '../restore.ts'
import { SCHEDULE_LINE } from '../schedule/stored.ts'
import type { RecoveryOptions } from './options.ts'
import { type RecoveryReport, reportLines, withReplayedBackup } from './recovery.ts'

interface Request extends RecoveryOptions {
  readonly from: string
  /** How many log indexes stay unused between the end of the backup and the new log. */
  readonly skipIndexes: number
}

export interface RestoredData {
  readonly restored: RestoreResult
  readonly report: RecoveryReport
  /** The lines to print for the operator. */
  readonly lines: readonly string[]
}

/**
 * Replays the backup into the node's data directory, and adds the backup's keys to the node's key
 * file (`certificates.key`), whose keys decrypt the private keys of the stored certificates.
 */
export function recoverIntoDataDirectory(
  context: Context,
  request: Request,
  config: Config,
): Promise<RestoredData> {
  // The backup is replayed in a temporary directory below `scratch`, and the callback gets the
  // result as `file`. `say` discards the progress messages.
  const replay = { ...request, machine: config.machine, scratch: tmpdir(), say: () => {} }
  return withReplayedBackup(context, replay, async ({ file, keyFile, report, text }) => {
    // A preview makes the same checks, but writes only to a temporary directory.
    const operation = context.preview ? previewRestore : restore
    const { skipIndexes } = request
    // The new cluster keeps one record of the old ledger: the schedule of backups.
    const restored = await operation({ file, config, skipIndexes, keptLines: [SCHEDULE_LINE] })
    const lines = [`${did(context, 'restore')} ${text}`, ...reportLines(report)]

    const keys = parseKeyFile(keyFile ?? '', 'certificates.key in the backup')
    if (keys.length > 0) {
      const target = config.certificates.keyFile
      // `addToKeyFile` puts a key first. The newest key must end up first, so it is added last.
      if (!context.preview) for (const key of keys.reverse()) await addToKeyFile(target, key)
      lines.push(
        `${did(context, 'write')} the key of the certificates to ${target}, which must belong to the agent's user`,
      )
    }
    return { restored, report, lines }
  })
}
