/**
 * Rebuilds a cluster's data from a backup, for `init --from`, `restore --from` and `backups
 * verify`. The backup is a file of `raft-nginx backup FILE`, or a series: the folder of one
 * cluster's scheduled full backups and log files.
 *
 *     1. sources.ts and replay.ts replay the backup up to the chosen time, in a temporary folder.
 *     2. main/cli/backup-contents.ts inspects the result for the report. `backups verify` ends here.
 *     3. restore.ts turns the result into the data directory of the first node.
 *
 * So every fault of a backup is found before the host is changed. If the restored data ends before
 * the requested time, the operator must always be told.
 *
 * The key file is a host's `certificates.key`; its keys decrypt the private keys of the stored
 * certificates. The recovery key is another secret: the operator keeps it, and it decrypts
 * scheduled backups.
 */
import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { did } from '../../cli/changes.ts'
import { CommandError, EXIT, failure, usageError } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { readStart } from '../../lib/os/files.ts'
import { adoptNetworkVariables } from '../../lib/os/network-variables.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { addToKeyFile, parseKeyFile } from '../../platform/key-file.ts'
import type { Config } from '../../platform/settings/config.ts'
import { installationPaths } from '../../platform/settings/installation-paths.ts'
import { isObject, type RawSettings } from '../../platform/settings/overrides.ts'
import type { Contents } from '../../types/backup-contents.ts'
import { parseMoment } from '../../types/moment.ts'
import { ARCHIVE_EXTENSION } from '../archive/names.ts'
import { openSeries } from '../archive/reader.ts'
import { previewRestore, type RestoreResult, restore } from '../restore.ts'
import { SKIP_INDEXES } from '../restore-target.ts'
import { readSchedule, SCHEDULE_LINE } from '../schedule/stored.ts'
import { parseStorageAccess } from '../storage/place-options.ts'
import { StorageError, type StorageLocation, storageLocationText } from '../storage/storage.ts'
import { readCertificatesKey, readRecoveryKeys } from './key-input.ts'
import { splitOldSettings } from './old-settings.ts'
import type { RecoveryOptions } from './options.ts'
import { contentsText, listLine } from './report-text.ts'
import { dropRevokedTokens } from './revoked-tokens.ts'
import {
  exactTimeText,
  type ReplayOptions,
  type ReplayResult,
  replayFile,
  replaySeries,
} from './sources.ts'

/** The new cluster keeps one record of the old ledger: the schedule of backups. */
const KEPT_LINES = [SCHEDULE_LINE]
const AGE_HEADER = 'age-encryption.org/'
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/** The report on a recovery, which `--json` prints as it is. */
export interface RecoveryReport {
  readonly cluster: string
  /** The time of the restored data in RFC 3339, or null if the backup has no time. */
  readonly moment: string | null
  /** The index of the last log entry. */
  readonly index: number
  /** The numbers of keys, sites and certificates, or null if the engine has no keys. */
  readonly counts: Contents['counts'] | null
  readonly machines: Contents['machines']
  readonly voters: number
  /** The reasons why newer full backups could not be read. */
  readonly damaged: readonly string[]
  readonly warnings: readonly string[]
  /** The things that the data depends on, but that no backup contains. */
  readonly missing: readonly string[]
  readonly notes: readonly string[]
}

/** The result of a recovery, which `withReplayedBackup` passes to its callback `use`. */
export interface Recovered {
  readonly report: RecoveryReport
  /** A description such as `the cluster prod as of …, with 3 keys, …`. */
  readonly text: string
  /** The settings for the new `agent.json`. */
  readonly settings: RawSettings
  /**
   * Whether the cluster used config sync. Null means "perhaps": the backup contains no settings,
   * but it has keys below `nginx/`, the usual prefix of config sync.
   */
  readonly hadConfigSync: boolean | null
  /**
   * The text of the key file (`certificates.key`). It is empty if the cluster had no key file, and
   * null if the key that decrypts the certificates is lost.
   */
  readonly keyFile: string | null
  /**
   * A file with the data as of the chosen moment, in the format of `raft-nginx backup FILE`. It is
   * deleted when `use` has resolved.
   */
  readonly file: string
  /** Fills the empty data directory of the first node, which must have a new CA. */
  restoreInto(config: Config): Promise<void>
}

export interface RecoveryRequest extends RecoveryOptions {
  readonly from: string
  /** The directory in which the temporary directory is made. */
  readonly scratch: string
  /** Prints a line of progress. */
  readonly say: (line: string) => void
}

/**
 * Replays a backup in a temporary directory, and calls `use` with the result.
 * @param use may call `restoreInto` until it resolves; then the directory is deleted
 * @throws CommandError | Error with a message for the operator
 */
export function withReplayedBackup<Result>(
  context: Context,
  request: RecoveryRequest,
  use: (recovered: Recovered) => Promise<Result> | Result,
): Promise<Result> {
  return withReplay(context, request, async (replayed, directory) => {
    const file = join(directory, 'replayed')
    let description: Omit<Recovered, 'file' | 'restoreInto'>
    try {
      description = await prepareRecovery(context, request, replayed, directory)
      await replayed.replay.writeTo(file)
    } finally {
      await replayed.replay.close()
    }
    // The replay's own files are no longer needed, since `file` now has the data.
    await rm(join(directory, 'machine'), { recursive: true })

    const restoreInto = async (config: Config): Promise<void> => {
      await restore({
        file,
        config,
        skipIndexes: SKIP_INDEXES,
        hasNewCa: true,
        keptLines: KEPT_LINES,
      })
    }
    return await use({ ...description, file, restoreInto })
  })
}

/** Like `withReplayedBackup`, but `use` gets the open engine, which it must close, and the temporary directory. */
export function withReplay<Result>(
  context: Context,
  request: RecoveryRequest,
  use: (replayed: ReplayResult, directory: string) => Promise<Result>,
): Promise<Result> {
  const { at, machine, say } = request
  const atMs = at === undefined ? null : parseAtOption(at)
  return inTemporaryDirectory(request.scratch, async directory =>
    use(await replayBackup(context, request, { atMs, machine, directory, say }), directory),
  )
}

function parseAtOption(text: string): number {
  try {
    return parseMoment(text, Date.now())
  } catch (error) {
    throw usageError(`--at ${messageOf(error)}`)
  }
}

/**
 * Runs `act` in a temporary directory. The directory holds the cluster's data unencrypted, so it is
 * also deleted on Ctrl-C.
 */
async function inTemporaryDirectory<Result>(
  parent: string,
  act: (directory: string) => Promise<Result>,
): Promise<Result> {
  let directory: string | undefined
  // The handlers exist as long as the directory does, so a second Ctrl-C cannot stop its deletion.
  const remove = (): void => {
    if (directory) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
    for (const signal of SIGNALS) process.off(signal, onSignal)
  }
  const onSignal = (signal: NodeJS.Signals): void => {
    remove()
    process.kill(process.pid, signal)
  }
  for (const signal of SIGNALS) process.on(signal, onSignal)
  try {
    directory = mkdtempSync(join(parent, 'raft-nginx-restore-'))
    return await act(directory)
  } finally {
    remove()
  }
}

/** Replays the backup that `request.from` names: a plain file, an encrypted file or a series. */
async function replayBackup(
  context: Context,
  request: RecoveryRequest,
  replayOptions: ReplayOptions,
): Promise<ReplayResult> {
  // `access.place` is the backup's location: a path on this host (`directory`), or an S3 bucket.
  const access = parseStorageAccess(request.from, request, context.env)
  const path = access.place.kind === 'directory' ? resolve(request.from) : null
  const stats = path === null ? null : statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw failure(`${path}: there is no such file or directory`)

  // A file without the extension of scheduled backups must be a plain one of `backup FILE`.
  if (path !== null && stats?.isFile() && !path.endsWith(ARCHIVE_EXTENSION)) {
    if ((await readStart(path, AGE_HEADER.length)) !== AGE_HEADER)
      return await replayFile(path, replayOptions)
    throw failure(
      `${path} is encrypted: rename the file so that its name ends in ${ARCHIVE_EXTENSION}`,
    )
  }

  const secrets = await readRecoveryKeys(context, request.recoveryKey)
  // To reach S3, the command takes the proxy and CA variables of the agent's service.
  if (access.place.kind === 's3')
    adoptNetworkVariables(installationPaths('').environment, process.env)
  return openSeries(access, secrets, replayOptions.atMs)
    .then(series => replaySeries(series, replayOptions))
    .catch(rethrowForOperator)
}

/** Gives an error of the storage its advice and exit status. */
function rethrowForOperator(error: unknown): never {
  if (!(error instanceof StorageError)) throw error
  const { message, isTransient } = error
  if (!isTransient) throw failure(`${message}\nFix this error, then run the command again`)
  const advice = 'The storage is unavailable. Run the same command again when it responds'
  throw new CommandError(EXIT.unsettled, `${message}\n${advice}`, null)
}

/**
 * Builds the report on a replayed backup, and collects the settings and keys for the new cluster.
 * It also deletes the tokens that were revoked later.
 * @param directory the temporary directory
 */
async function prepareRecovery(
  context: Context,
  request: RecoveryRequest,
  replayed: ReplayResult,
  directory: string,
): Promise<Omit<Recovered, 'file' | 'restoreInto'>> {
  const { replay, machine, momentMs, settings } = replayed
  const { cluster, index, configured, configuration } = replay
  // Only the key-value engine (`keys`) has sites and certificates to count.
  const contents =
    configured.kind === 'keys' ? await context.inspectBackup(configured.stateMachine) : null
  const keyFile = await mergeKeyFiles(context, request, replayed, contents?.keyId ?? null)
  const later = { machine, directory: join(directory, 'later'), say: request.say }
  const ofTokens = await dropRevokedTokens(replayed, later).catch(rethrowForOperator)

  const { structure } = settings ?? {}

  const { enabled } = isObject(structure) ? structure : { enabled: false }
  // `left` lists the settings that are dropped because they name the old host's addresses or files.
  const { kept, left } = splitOldSettings(settings ?? {})
  const ledger = { get: (name: string) => configuration.ledger?.get(name) ?? null }

  const moment = momentMs === null ? null : exactTimeText(momentMs)
  const { counts, machines } = contents ?? { counts: null, machines: [] }
  const report = {
    cluster,
    moment,
    index,
    counts,
    machines,
    voters: configuration.members.filter(({ role }) => role === 'voter').length,
    damaged: replayed.damaged,
    warnings: [
      ...replayed.warnings,
      ...ofTokens,
      ...(keyFile === null ? [MISSING_KEY_WARNING] : []),
    ],
    missing: [
      'your own nginx files: nginx.conf, and all that it includes except the files of config sync',
      ...(contents?.missing ?? []),
      ...(settings === null ? ['the settings in agent.json'] : []),
      ...listLine('addresses and files that the old agent.json names', left),
      'the operators of each host, the options of init and join, and /etc/default/raft-nginx',
      'the traffic history and the cache of sites',
    ],
    notes: [...(contents?.notes ?? []), ...scheduleNotes(readSchedule(ledger)?.place)],
  }

  const time = moment === null ? '' : `${moment}, `
  return {
    report,
    text: `the cluster ${cluster} as of ${time}log entry ${index}${contents ? `, with ${contentsText(contents)}` : ''}`,
    settings: { ...kept, machine },
    hadConfigSync: settings === null && contents?.hasNginxKeys ? null : enabled === true,
    keyFile,
  }
}

/** Returns a note that the restored cluster continues the scheduled backups, if there were any. */
function scheduleNotes(place: StorageLocation | undefined): string[] {
  if (place === undefined) return []
  const access =
    place.kind === 'directory'
      ? ', where the user raft-nginx of each voter must be able to write'
      : ''
  return [
    `the restored cluster makes its backups in a new folder of ${storageLocationText(place)}${access}. See "raft-nginx backups status"; if this is only a test restore, run "raft-nginx backups off"`,
  ]
}

const MISSING_KEY_WARNING =
  'no stored certificate can be served until its key is in /etc/raft-nginx/tls/certificates.key on one node'

/**
 * Returns the text of a key file with all keys that the backup and the operator have, newest first.
 * Returns null if the certificates' key is missing and the operator gave `--no-certificates-key`.
 * @param keyId the id of the key that the certificates need
 */
async function mergeKeyFiles(
  context: Context,
  { certificatesKey: file }: RecoveryRequest,
  { keyFiles }: ReplayResult,
  keyId: string | null,
): Promise<string | null> {
  const keys = [
    ...parseKeyFile(keyFiles.join('\n'), 'certificates.key in the backup'),
    ...(file ? await readCertificatesKey(context, file) : []),
  ]
  if (keyId === null || keys.some(({ id }) => id === keyId))
    return [...new Set(keys.map(key => key.line()))].join('')
  if (file === false) return null
  throw failure(
    file === undefined
      ? 'the backup has certificates or secrets, but not the key that decrypts them: name your copy of certificates.key with --certificates-key FILE, or go on with --no-certificates-key'
      : `${file} does not have the key that decrypts the certificates in this backup. The file is older than the backup, or belongs to another cluster`,
  )
}

/** Returns the lines that end a command's output. */
export function reportLines({ damaged, warnings, missing, notes }: RecoveryReport): string[] {
  return [
    ...damaged.map(problem => `WARNING: ${problem}. An older full backup and its log were used`),
    ...warnings.map(warning => `WARNING: ${warning}`),
    'No backup has:',
    ...missing.map(line => `  ${line}`),
    ...notes,
  ]
}

/**
 * Implements `raft-nginx restore` from a scheduled backup: it fills the data directory of one node,
 * and leaves the rest of the host alone. Containers need this, because `init --from` cannot set
 * them up.
 */

interface RestoreRequest extends RecoveryOptions {
  readonly from: string
  /** How many log indexes stay unused between the end of the backup and the new log. */
  readonly skipIndexes: number
}

interface RestoredData {
  readonly restored: RestoreResult
  readonly report: RecoveryReport
  /** The lines to print for the operator. */
  readonly lines: readonly string[]
}

/**
 * For `raft-nginx restore`, which containers need because `init --from` cannot set them up.
 * Replays the backup into the node's data directory, and adds the backup's keys to the node's key
 * file (`certificates.key`), whose keys decrypt the private keys of the stored certificates.
 */
export function recoverIntoDataDirectory(
  context: Context,
  request: RestoreRequest,
  config: Config,
): Promise<RestoredData> {
  // The backup is replayed in a temporary directory below `scratch`, and the callback gets the
  // result as `file`. `say` discards the progress messages.
  const replay = { ...request, machine: config.machine, scratch: tmpdir(), say: () => {} }
  return withReplayedBackup(context, replay, async ({ file, keyFile, report, text }) => {
    // A preview makes the same checks, but writes only to a temporary directory.
    const operation = context.preview ? previewRestore : restore
    const { skipIndexes } = request

    const restored = await operation({ file, config, skipIndexes, keptLines: KEPT_LINES })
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
