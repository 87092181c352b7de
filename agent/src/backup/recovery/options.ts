/**
 * Defines the command-line options that `init --from`, `restore` and `backups verify` share: the
 * time to restore, the keys, and the access to S3.
 */
import type { Command } from '../../cli/command.ts'
import { addS3Options, type S3Options } from '../storage/place-options.ts'

export interface RecoveryOptions extends S3Options {
  readonly at?: string
  readonly recoveryKey?: string
  /**
   * The path of a copy of `certificates.key`, which decrypts the private keys of the stored
   * certificates, or false for `--no-certificates-key`.
   */
  readonly certificatesKey?: string | false
  readonly machine?: string
}

/** Adds the options for reading a backup. `machine export` has only these. */
export function addReplayOptions(command: Command): Command {
  command
    .option(
      '--at <time>',
      'the moment to go back to, such as 14:05 or 2026-03-01T14:05:00Z (default: the last one)',
    )
    .option(
      '--recovery-key <file>',
      'file with the recovery key, or - for stdin (default: ask at a terminal)',
    )
  return addS3Options(command)
}

export function addRecoveryOptions(command: Command): Command {
  return addReplayOptions(command)
    .option(
      '--certificates-key <file>',
      'your copy of certificates.key, for a file of "raft-nginx backup FILE"',
    )
    .option('--no-certificates-key', 'go on without that key; no stored certificate is served')
}
