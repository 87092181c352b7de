/**
 * Implements `machine export --at`. It replays a backup as a restore does, and builds the file from the machine's records as a node does.
 * The machine's code is never loaded.
 */
import { chmodSync, constants, copyFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { RecoveryOptions } from '../../backup/recovery/options.ts'
import { withReplay } from '../../backup/recovery/recovery.ts'
import { exactTimeText, type ReplayResult } from '../../backup/recovery/sources.ts'
import { BACKUPS_PATH, type BackupsStatus } from '../../backup/schedule/api-types.ts'
import { storageLocationText } from '../../backup/storage/storage.ts'
import { isDiskFull } from '../../backup/working-copy.ts'
import { CommandError, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { syncFileSync } from '../../lib/os/files.ts'
import { replaceSqliteFile } from '../../lib/os/sqlite-files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { DEPLOYMENTS, MachineRecords } from '../../machines/agent/records.ts'
import { databaseViewOf } from '../../machines/agent/view.ts'
import { type BackupExport, cannotWrite } from '../../machines/cli/data.ts'
import { exportDatabase } from '../../machines/process/database/new-file.ts'
import { DATA_FILE } from '../../machines/shared/database-formats.ts'

type Options = RecoveryOptions & { readonly from?: string }

export const exportFromBackup: BackupExport = async (context, name, file, options: Options) => {
  const { from } = options
  const source = from === undefined ? await ownBackups(context) : { from }
  const request = { ...source, ...options, scratch: tmpdir(), say: () => {} }
  return withReplay(context, request, async (replayed, directory) => {
    const { momentMs, damaged, warnings, replay } = replayed
    const moment = momentMs === null ? `log entry ${replay.index}` : exactTimeText(momentMs)
    const made = await buildFile(replayed, name, moment, join(directory, 'export')).finally(() =>
      replay.close(),
    )
    context.checks.warn(damaged.map(each => `${each}. An older full backup and its log were used`))
    context.checks.warn(warnings)
    copyPrivately(made, file)
    return { format: 'sqlite', bytes: statSync(made).size, moment } as const
  }).catch(error => {
    if (error instanceof CommandError) throw error
    const advice = isDiskFull(error) ? `. Free some space in ${tmpdir()}, or set TMPDIR` : ''
    throw failure(messageOf(error) + advice)
  })
}

/** Asks the cluster for its series of backups. */
async function ownBackups({ client }: Context): Promise<Options & { readonly from: string }> {
  const advice = 'Name the backups with --from'
  const { schedule, series } = await client.get<BackupsStatus>(BACKUPS_PATH).catch(error => {
    throw failure(`cannot ask the cluster where its backups are: ${messageOf(error)}\n${advice}`)
  })
  if (schedule === null) throw failure(`this cluster has no scheduled backups. ${advice}`)
  const { place } = schedule
  const from = storageLocationText(place, series ?? '')
  return place.kind === 's3'
    ? { from, s3Endpoint: place.endpoint, s3Region: place.region }
    : { from }
}

/** @returns the path of the file, in `directory` */
async function buildFile(
  { replay }: ReplayResult,
  name: string,
  moment: string,
  directory: string,
): Promise<string> {
  if (replay.configured.kind !== 'keys') throw failure('this backup has no deployed state machines')
  const machine = replay.configured.stateMachine
  const records = new MachineRecords(name)
  const current = records.now(machine)
  if (current === null) {
    const names = (await DEPLOYMENTS.all(machine)).map(({ id }) => id).join(', ') || 'none'
    throw failure(
      `as of ${moment}, there was no state machine ${name}; deployed: ${names}. Choose another time with --at`,
    )
  }
  const database = databaseViewOf(current, { directory, epoch: '' })
  if (database === undefined)
    throw failure(
      `as of ${moment}, ${name} kept its state in memory, which only its code can rebuild. Restore the backup on a spare host, and export it there`,
    )
  const view = { sequence: current.head.sequence, database, node: { stalenessMs: 0 } }
  const source = records.source(machine, () => current)
  // The directory has no file to start from, so all of it comes from the records.
  await exportDatabase({ view, source, enter: () => {} }, directory)
  return join(directory, DATA_FILE)
}

/** This is synchronous, so that Ctrl-C is handled only when the draft is gone. */
function copyPrivately(made: string, file: string): void {
  const draft = `${file}.${process.pid}.part`
  try {
    chmodSync(made, 0o600)
    copyFileSync(made, draft, constants.COPYFILE_EXCL)
    syncFileSync(draft)
    replaceSqliteFile(file, draft)
  } catch (error) {
    throw cannotWrite(file, error)
  } finally {
    rmSync(draft, { force: true })
  }
}
