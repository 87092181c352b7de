/** Makes the copy of a backup file that a restore works on. It writes nothing before it knows the copy's size, and that it fits. */
import { createReadStream, createWriteStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { pipeline as connect } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import { NoRoom, requireRoom } from '../lib/os/disk-space.ts'
import { codeOf, freeSpace, readStart } from '../lib/os/files.ts'
import { SQLITE_HEADER } from '../lib/os/sqlite-files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { BUILT_IN_ENGINES } from '../store/api/built-in-names.ts'
import { snapshotBytesMax } from '../store/engines/sqlite/checksums/checksum-trailer.ts'
import { RestoreError } from './restore-target.ts'

const GZIP_HEADER = '\x1f\x8b'
const LEVEL_HEADER = 'RNLV'
const HEAD_BYTES = 100

/** The error for a file that the engine cannot use. */
export function notABackup(file: string, reason: string): RestoreError {
  return new RestoreError(
    `${file} is damaged, or not a backup of the engine in this configuration: ${reason}`,
  )
}

/** Whether an error or its cause is a full disk, and so no fault of the backup. */
export function isDiskFull(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  const isFull = /^(?:ENOSPC|EDQUOT|EFBIG|SQLITE_FULL)$/.test(codeOf(error) ?? '')
  return isFull || error instanceof NoRoom || isDiskFull(error.cause)
}

/**
 * Copies a backup, and decompresses it if it comes from `raft-nginx backup - | gzip`.
 * @param machine as in the setting `machine`. A custom engine may have any format
 * @throws RestoreError | NoRoom | the error of the operating system
 */
export async function copyBackup(file: string, copy: string, machine: string): Promise<void> {
  const isGzip = (await readStart(file, GZIP_HEADER.length)) === GZIP_HEADER
  const content = (): AsyncIterable<Buffer> => (isGzip ? gunzipped(file) : createReadStream(file))

  const head = await headOf(content())
  const begins = (header: string): boolean => head.toString('latin1').startsWith(header)
  const isBuiltIn = BUILT_IN_ENGINES.some(name => name === machine)
  if (isBuiltIn && !begins(SQLITE_HEADER) && !begins(LEVEL_HEADER))
    throw notABackup(file, 'it does not begin like one')

  const directory = dirname(copy)
  const stated = begins(SQLITE_HEADER) && head.length === HEAD_BYTES ? snapshotBytesMax(head) : null
  const bytesMax = isGzip
    ? (stated ?? (await measure(content(), directory)))
    : (await stat(file)).size
  await requireRoom(directory, bytesMax)

  async function* bounded(): AsyncGenerator<Buffer> {
    let bytes = 0
    for await (const piece of content()) {
      bytes += piece.length
      if (bytes > bytesMax) throw notABackup(file, 'it is longer than the database in it')
      yield piece
    }
  }
  // `copyFile` would give the copy the mode of the backup, and that mode may be world-readable.
  await pipeline(bounded, createWriteStream(copy, { mode: 0o600 }))
}

async function* gunzipped(file: string): AsyncGenerator<Buffer> {
  try {
    // The reader of the last stream gets the errors of both.
    yield* connect(createReadStream(file), createGunzip({ chunkSize: 64 * 1024 }), () => {})
  } catch (error) {
    if (!codeOf(error)?.startsWith('Z_')) throw error
    throw new RestoreError(`${file} is damaged: gzip reports "${messageOf(error)}"`)
  }
}

async function headOf(content: AsyncIterable<Buffer>): Promise<Buffer> {
  let head = Buffer.alloc(0)
  for await (const piece of content) {
    head = Buffer.concat([head, piece])
    if (head.length >= HEAD_BYTES) break
  }
  return head.subarray(0, HEAD_BYTES)
}

/** Counts the bytes, but only until they exceed the free space. */
async function measure(content: AsyncIterable<Buffer>, directory: string): Promise<number> {
  const { free } = await freeSpace(directory)
  let bytes = 0
  for await (const piece of content) {
    bytes += piece.length
    if (bytes > free) break
  }
  return bytes
}
