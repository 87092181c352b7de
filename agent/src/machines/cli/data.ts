/** `raft-nginx machine query` and `machine export`. */

import { existsSync } from 'node:fs'
import { access, constants, type FileHandle, open, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { crc32 } from 'node:zlib'
import { CommandError, failure, usageError } from '../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../cli/context.ts'
import { codeOf } from '../../lib/os/files.ts'
import { existingSqliteFile, replaceSqliteFile } from '../../lib/os/sqlite-files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { sizeText } from '../../lib/pure/format.ts'
import {
  type Chunk,
  type Exported,
  MACHINE_DOWNLOAD_PATH,
  MACHINE_EXPORT_PATH,
  MACHINE_QUERY_PATH,
  SELECT_LIMITS,
  type SqlRows,
} from '../../types/machine-data.ts'
import { readSql, repair } from './repair.ts'
import { dataRequests, fetchMachines, progressOf, requireMachine, TRANSFER_MS } from './requests.ts'

/** Writes the file from a backup. main/ supplies it, because it needs the code of restores, agents and processes. */
export type BackupExport = (
  context: Context,
  name: string,
  file: string,
  options: object,
) => Promise<Omit<Exported, 'id'> & { readonly moment?: string }>

export async function query(
  context: Context,
  name: string,
  given: string | undefined,
  { write, file }: { readonly write?: boolean; readonly file?: string },
): Promise<void> {
  if ((given === undefined) === (file === undefined))
    throw usageError('give the SQL either as an argument, or with --file FILE')
  if (given !== undefined && (given === '-' || existsSync(given)))
    throw usageError(`to read the SQL from a file, write --file ${given}`)
  const sql = given ?? (await readSql(context, file as string))
  requireMachine(await fetchMachines(context), name)
  if (write) return repair(context, name, sql)
  const result = await dataRequests(context, 3 * SELECT_LIMITS.ms)<SqlRows>(MACHINE_QUERY_PATH, {
    name,
    sql,
  })
  const rows = result.rows.map(row => row.map(value => String(value ?? 'NULL')))
  printResult(context, result, formatTable([result.columns, ...rows]))
}

/** @param options all of them are about backups */
export async function exportData(
  fromBackup: BackupExport,
  ...[context, name, file, options]: Parameters<BackupExport>
): Promise<void> {
  const existing = existingSqliteFile(file)
  if (existing !== undefined) throw failure(`${existing} exists; delete it, or choose another name`)
  await access(dirname(file), constants.W_OK).catch(error => {
    throw cannotWrite(file, error)
  })
  const write: BackupExport = Object.keys(options).length > 0 ? fromBackup : exportPresent
  const { format, bytes, moment } = await write(context, name, file, options)
  const kind = format === 'json' ? 'JSON' : 'a SQLite database'
  printResult(context, { name, file, format, bytes, moment }, [
    `exported ${name}${moment ? ` as of ${moment}` : ''} to ${file}: ${kind} of ${sizeText(bytes)}`,
  ])
}

export function cannotWrite(file: string, error: unknown): CommandError {
  return failure(`cannot write ${file}: ${messageOf(error)}`)
}

async function exportPresent(context: Context, name: string, file: string): Promise<Exported> {
  requireMachine(await fetchMachines(context), name)
  const draft = `${file}.${process.pid}.part`
  const handle = await open(draft, 'wx', 0o600).catch(error => {
    throw cannotWrite(file, error)
  })
  try {
    const exported = await download(context, name, handle)
    await handle.sync()
    replaceSqliteFile(file, draft)
    return exported
  } catch (error) {
    throw codeOf(error) === undefined || error instanceof CommandError
      ? error
      : cannotWrite(file, error)
  } finally {
    await handle.close()
    await rm(draft, { force: true })
  }
}

async function download(context: Context, name: string, into: FileHandle): Promise<Exported> {
  const post = dataRequests(context, TRANSFER_MS, context.interrupt())
  const exported = await post<Exported>(MACHINE_EXPORT_PATH, { name })
  const { id, bytes } = exported
  const showProgress = progressOf(context, 'received', bytes)
  for (let offset = 0; offset < bytes; showProgress(offset)) {
    const chunk = await post<Chunk>(MACHINE_DOWNLOAD_PATH, { id, offset })
    const data = Buffer.from(chunk.data, 'base64')
    if (data.length === 0 || crc32(data) !== chunk.crc32)
      throw failure('a part of the export has arrived damaged; run the command again')
    await into.writeFile(data)
    offset += data.length
  }
  // Lets the node delete its copy, which would otherwise expire.
  await post(MACHINE_DOWNLOAD_PATH, { id, offset: bytes }).catch(() => {})
  return exported
}
