/** `raft-nginx machine query` and `machine export`. */
import { existsSync } from 'node:fs'
import { type FileHandle, open, rename, rm } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { failure } from '../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../cli/context.ts'
import { messageOf } from '../../shared/lib/error-message.ts'
import { sizeText } from '../../shared/lib/size-text.ts'
import {
  type Chunk,
  type Exported,
  MACHINE_DOWNLOAD_PATH,
  MACHINE_EXPORT_PATH,
  MACHINE_QUERY_PATH,
  SELECT_LIMITS,
  type SqlRows,
} from '../../shared/model/machine-data.ts'
import { fetchMachines, requireMachine } from './requests.ts'
import { dataRequests, progressOf, TRANSFER_MS } from './transfer.ts'

export async function query(context: Context, name: string, sql: string): Promise<void> {
  requireMachine(await fetchMachines(context), name)
  const result = await dataRequests(context, 3 * SELECT_LIMITS.ms)<SqlRows>(MACHINE_QUERY_PATH, {
    name,
    sql,
  })
  const rows = result.rows.map(row => row.map(value => String(value ?? 'NULL')))
  printResult(context, result, formatTable([result.columns, ...rows]))
}

export async function exportData(context: Context, name: string, file: string): Promise<void> {
  // SQLite would apply a left-over WAL to the new file.
  const existing = [file, `${file}-wal`].find(path => existsSync(path))
  if (existing !== undefined) throw failure(`${existing} exists; delete it, or choose another name`)
  requireMachine(await fetchMachines(context), name)
  const draft = `${file}.${process.pid}.part`
  const handle = await open(draft, 'wx', 0o600).catch(error => {
    throw failure(`cannot write ${file}: ${messageOf(error)}`)
  })
  try {
    const { format, bytes } = await download(context, name, handle)
    await handle.sync()
    await rename(draft, file)
    const kind = format === 'json' ? 'JSON' : 'a SQLite database'
    printResult(context, { name, file, format, bytes }, [
      `exported ${name} to ${file}: ${kind} of ${sizeText(bytes)}`,
    ])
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
