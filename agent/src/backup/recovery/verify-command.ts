/**
 * Implements `raft-nginx backups verify`. It replays a backup in a temporary directory as a restore
 * would, prints what the backup contains, and changes nothing on the host.
 */
import { tmpdir } from 'node:os'
import type { Command } from '../../cli/command.ts'
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import { type Context, printResult } from '../../cli/context.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { addRecoveryOptions, type RecoveryOptions } from './options.ts'

export function addVerifyCommand(group: Command): void {
  const command = group
    .command('verify')
    .description('try a restore in a temporary directory, and say what it would bring back')
    .argument('<backup>', 'a directory, s3://BUCKET/PREFIX, or a file')
    .option(
      '--machine <name>',
      'state machine of the backup (default: the one that it names, or sqlite-kv)',
    )
    // The command asks no agent.
    .offline()
    .reads(verify)
  addRecoveryOptions(command).examples(
    'raft-nginx backups verify /var/backups/raft-nginx/nas --recovery-key recovery.key',
  )
}

async function verify(context: Context, from: string, options: RecoveryOptions): Promise<void> {
  const { withReplayedBackup, reportLines } = await import('./recovery.ts')
  // The backup is replayed in a temporary directory below `scratch`. `say` discards the progress
  // messages.
  const request = { ...options, from, scratch: tmpdir(), say: () => {} }
  const { report, text } = await withReplayedBackup(context, request, recovered => recovered).catch(
    error => {
      throw error instanceof CommandError ? error : failure(messageOf(error))
    },
  )
  printResult(context, report, [`a restore brings back ${text}`, ...reportLines(report)].join('\n'))
  // `damaged` lists the newer full backups that were skipped because they cannot be read.
  if (report.damaged.length > 0)
    throw new CommandError(
      EXIT.failed,
      'a restore is possible, but a full backup is damaged or unreadable',
      null,
    )
}
