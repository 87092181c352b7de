/** Sends the file of `machine deploy --from`, and the parts of a deployment, to the leader. */
import { statSync } from 'node:fs'
import { mkdtemp, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { crc32 } from 'node:zlib'
import { CommandError, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { codeOf } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { sizeText } from '../../lib/pure/format.ts'
import { CHUNK_BYTES, MACHINE_UPLOAD_PATH } from '../../types/machine-data.ts'
import { DATABASE_MIB } from '../../types/machines.ts'
import { DATA_FILE } from '../shared/database-formats.ts'
import { copySource, emptyDatabase, SOURCE_ERRORS } from './import-source.ts'
import { dataRequests, progressOf, TRANSFER_MS } from './requests.ts'

/** The leader needs a while for more than this. */
const LARGE_BYTES = 32 * 2 ** 20

/** @param name as in the deployment @param edit may change the copy that is sent @throws CommandError */
export async function upload(
  context: Context,
  file: string,
  name: string | undefined,
  edit: (copy: string) => Promise<void>,
): Promise<{ readonly id: string; readonly isJson: boolean }> {
  const { content, bytes, isJson } = await normalized(file, edit)
  const id = await sendChunks(context, { name, content, bytes })
  if (bytes > LARGE_BYTES) context.stderr.write(`sent ${sizeText(bytes)}; waiting for the leader\n`)
  return { id, isJson }
}

/** Uploads a database without tables. @returns the id of the upload */
export function uploadEmpty(context: Context): Promise<string> {
  return uploadBytes(context, undefined, emptyDatabase())
}

/** @returns the id of the upload */
export function uploadBytes(
  context: Context,
  name: string | undefined,
  data: Buffer,
  signal?: AbortSignal,
): Promise<string> {
  const content = Array.from({ length: Math.ceil(data.length / CHUNK_BYTES) }, (_, at) =>
    data.subarray(at * CHUNK_BYTES, (at + 1) * CHUNK_BYTES),
  )
  return sendChunks(context, { name, content, bytes: data.length }, signal)
}

interface Chunks {
  readonly name: string | undefined
  readonly content: Iterable<Buffer> | AsyncIterable<Buffer>
  readonly bytes: number
}

async function sendChunks(
  context: Context,
  { name, content, bytes }: Chunks,
  signal?: AbortSignal,
): Promise<string> {
  const post = dataRequests(context, TRANSFER_MS, signal)
  const showProgress = progressOf(context, 'sent', bytes)
  let id: string | undefined
  let offset = 0
  for await (const data of content) {
    const chunk = { id, name, offset, data: data.toString('base64'), crc32: crc32(data) }
    id = (await post<{ id: string }>(MACHINE_UPLOAD_PATH, chunk)).id
    offset += data.length
    showProgress(offset)
  }
  return id as string
}

/** A consistent copy, also of a database that is in use. It has no name, so nothing is left if the upload is interrupted. */
async function normalized(
  file: string,
  edit: (copy: string) => Promise<void>,
): Promise<{ content: AsyncIterable<Buffer>; bytes: number; isJson: boolean }> {
  const directory = await mkdtemp(join(tmpdir(), 'raft-nginx-upload-'))
  const copy = join(directory, DATA_FILE)
  try {
    const { isJson } = copySource(resolve(file), copy)
    await edit(copy)
    const bytes = statSync(copy).size
    if (bytes > DATABASE_MIB.file * 2 ** 20)
      throw new Error(`it has ${sizeText(bytes)}; the limit is ${DATABASE_MIB.file} MiB`)
    return {
      content: (await open(copy)).createReadStream({ highWaterMark: CHUNK_BYTES }),
      bytes,
      isJson,
    }
  } catch (error) {
    if (error instanceof CommandError) throw error
    const hint =
      codeOf(error) === 'SQLITE_FULL' ? `; its copy needs room in ${tmpdir()}, or set TMPDIR` : ''
    const cause = SOURCE_ERRORS[codeOf(error) ?? ''] ?? messageOf(error)
    throw failure(`--from ${file}: ${cause}${hint}`)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
