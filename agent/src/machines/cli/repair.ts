/** `raft-nginx machine query --write`. */
import { randomUUID } from 'node:crypto'
import { did, reportChange } from '../../cli/changes.ts'
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { readNamedFile } from '../../cli/read-file.ts'
import { decodeText } from '../../lib/os/files.ts'
import { needsUpgrade } from '../../platform/feature-level.ts'
import {
  type ChangedRows,
  changedRowsText,
  MACHINE_REPAIR_PATH,
  REPAIR_LIMITS,
  SQL_REFUSED,
} from '../../types/machine-repair.ts'
import { dataRequests } from './requests.ts'
import { uploadBytes } from './upload.ts'

/** How often the SQL is uploaded. A new leader lacks the upload. */
const UPLOADS_MAX = 4
const WAIT_MS = 60_000

export async function repair(context: Context, name: string, sql: string): Promise<void> {
  if (sql === '') throw failure('the SQL has no statement')
  const changed = await send(context, name, Buffer.from(sql))
  const summary = [`${did(context, 'change')} ${changedRowsText(name, changed)}`]
  reportChange(context, { summary, json: { name, ...changed } })
}

/** All attempts have one key, so the SQL runs at most once. */
async function send(context: Context, name: string, sql: Buffer): Promise<ChangedRows> {
  const post = dataRequests(context, WAIT_MS)
  const request = { name, key: randomUUID(), dryRun: context.preview }
  let mayHaveRun = false
  for (let uploads = 1; ; uploads++) {
    try {
      const upload = await uploadBytes(context, name, sql).catch(explainOldAgent)
      mayHaveRun = !context.preview
      return await post<ChangedRows>(MACHINE_REPAIR_PATH, { ...request, upload })
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      if (error.code === 'MACHINE_REFUSED' && uploads < UPLOADS_MAX) continue
      throw mayHaveRun && !provesNoEffect(error, uploads) ? inDoubt(error, name) : error
    }
  }
}

/** An agent of 1.8.0 refuses an upload that names its state machine. */
function explainOldAgent(error: Error): never {
  if (!error.message.includes('unknown field "name"')) throw error
  throw failure(needsUpgrade({ what: 'SQL that writes', since: '2.0' }))
}

/** Only the refusal of the SQL itself has looked for the result of an earlier attempt. */
function provesNoEffect({ code, status }: CommandError, uploads: number): boolean {
  return code === SQL_REFUSED || (uploads === 1 && (status ?? 500) < 500)
}

function inDoubt({ message }: CommandError, name: string): CommandError {
  const advice = `Before you run it again, look at the rows, or see whether "raft-nginx log machine ${name}" lists it`
  return new CommandError(EXIT.unsettled, `${message}\n${advice}`, null)
}

/** Keeps the ends of lines as they are, since they may be inside a string. @param file `-` is standard input */
export function readSql(context: Context, file: string): Promise<string> {
  const bytesMax = REPAIR_LIMITS.bytes
  const tooLarge = `the limit is ${bytesMax / 2 ** 20} MiB; split it into several runs`
  return readNamedFile(context, file, { bytesMax, tooLarge }, decodeText)
}
