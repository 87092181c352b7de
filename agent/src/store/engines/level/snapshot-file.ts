import { createHash, type Hash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import { writeFully } from '../../../lib/os/files.ts'
import { ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { MachineDamaged } from '../../../sdk/engine/state-machine.ts'
import {
  addPair,
  decodeProgress,
  encodeProgress,
  isSameTotal,
  NO_PAIRS,
  type Progress,
  withoutChecksum,
} from './codec.ts'
import type { KeyValue } from './level-store.ts'

/**
 * Format of a snapshot, frozen (numbers are u32, little-endian):
 *
 *     "RNLV", 1
 *     for each pair: length of the key, length of the value, key, value
 *     0
 *     length of the progress, progress
 *     SHA-256 of everything before
 */
const MAGIC = Buffer.from('RNLV\u0001')
const PAIR_HEADER_BYTES = 8
const DIGEST_BYTES = 32
const CHUNK_BYTES = 1024 * 1024
const PAIR_BYTES_MAX = 4 * CHUNK_BYTES
const PAIRS_PER_CALL = 1000

/** Writes a snapshot and fsyncs it. The directory is not fsynced. */
export async function writeSnapshotFile(
  file: string,
  pairs: AsyncIterable<readonly KeyValue[]>,
  progress: Progress,
): Promise<void> {
  const handle = await open(file, 'w', 0o600)
  try {
    const hash = createHash('sha256')
    const append = async (bytes: Uint8Array) => {
      hash.update(bytes)
      await handle.writeFile(bytes)
    }
    await append(MAGIC)
    for await (const some of pairs) {
      const writer = new ByteWriter(CHUNK_BYTES)
      for (const [key, value] of some) writer.u32(key.length).u32(value.length).raw(key).raw(value)
      await append(writer.view())
    }
    await handle.writeFile(encodeEnd(hash, progress))
    await handle.sync()
  } finally {
    await handle.close()
  }
}

/**
 * Reads and verifies a whole snapshot.
 * @param onPairs called with its pairs, up to 1,000 at a time
 * @param replaceProgress if given, its result replaces the progress in the file, which is then
 *   fsynced
 * @throws MachineDamaged if any byte differs from what was written
 */
export async function readSnapshotFile(
  file: string,
  onPairs: (pairs: readonly KeyValue[]) => Promise<void>,
  replaceProgress: ((progress: Progress) => Progress) | null = null,
): Promise<Progress> {
  const handle = await open(file, replaceProgress === null ? 'r' : 'r+')
  try {
    const { progress, end, hash } = await readAll(new FileReader(handle), onPairs).catch(error => {
      if (!(error instanceof DecodeError)) throw error
      throw new MachineDamaged(file, error.message, { cause: error })
    })
    if (replaceProgress === null) return progress
    const replaced = replaceProgress(progress)
    const bytes = encodeEnd(hash, replaced)
    await writeFully(handle, bytes, end)
    await handle.truncate(end + bytes.length)
    await handle.sync()
    return replaced
  } finally {
    await handle.close()
  }
}

interface SnapshotContent {
  readonly progress: Progress
  /** offset behind the last pair, and the hash up to there */
  readonly end: number
  readonly hash: Hash
}

async function readAll(
  reader: FileReader,
  onPairs: (pairs: readonly KeyValue[]) => Promise<void>,
): Promise<SnapshotContent> {
  const hash = createHash('sha256')
  const next = async (length: number): Promise<Buffer> => {
    const bytes = await reader.next(length)
    hash.update(bytes)
    return bytes
  }
  if (!(await next(MAGIC.length)).equals(MAGIC)) {
    throw new DecodeError('it is not a snapshot of level-kv')
  }
  let total = NO_PAIRS
  let pairs: KeyValue[] = []
  for (;;) {
    const end = reader.offset
    const length = await reader.next(4)
    const keyBytes = length.readUInt32LE()
    const hashOfPairs = keyBytes === 0 ? hash.copy() : null
    hash.update(length)
    if (hashOfPairs !== null) {
      await onPairs(pairs)
      const encoded = Buffer.from(await next((await next(4)).readUInt32LE()))
      await requireDigest(reader, hash)
      const progress = decodeProgress(encoded)
      if (!isSameTotal(progress.checksumTotal, total)) throw new DecodeError('keys are missing')
      return { progress, end, hash: hashOfPairs }
    }
    const valueBytes = (await next(4)).readUInt32LE()
    const key = Buffer.from(await next(keyBytes))
    const value = Buffer.from(await next(valueBytes))
    withoutChecksum(key, value)
    total = addPair(total, value)
    pairs.push([key, value])
    if (pairs.length < PAIRS_PER_CALL) continue
    await onPairs(pairs)
    pairs = []
  }
}

async function requireDigest(reader: FileReader, hash: Hash): Promise<void> {
  const digest = await reader.next(DIGEST_BYTES)
  const isSame = hash.digest().equals(digest) && (await reader.isAtEnd())
  if (!isSame) throw new DecodeError('its SHA-256 differs')
}

/** Everything behind the pairs. */
function encodeEnd(hash: Hash, progress: Progress): Buffer {
  const end = new ByteWriter().u32(0).bytes(encodeProgress(progress)).view()
  return Buffer.concat([end, hash.copy().update(end).digest()])
}

/** Reads a file from start to end in chunks. */
class FileReader {
  readonly #handle: FileHandle
  #chunk = Buffer.alloc(0)
  #used = 0
  offset = 0

  constructor(handle: FileHandle) {
    this.#handle = handle
  }

  /** Returns a view that the next call may overwrite. @throws DecodeError at the end of the file */
  async next(length: number): Promise<Buffer> {
    if (length > PAIR_BYTES_MAX) throw new DecodeError(`the length ${length} is too large`)
    if (this.#chunk.length - this.#used < length) await this.#fill(length)
    if (this.#chunk.length - this.#used < length) throw new DecodeError('the file is truncated')
    const bytes = this.#chunk.subarray(this.#used, this.#used + length)
    this.#used += length
    this.offset += length
    return bytes
  }

  async isAtEnd(): Promise<boolean> {
    if (this.#chunk.length === this.#used) await this.#fill(1)
    return this.#chunk.length === this.#used
  }

  async #fill(length: number): Promise<void> {
    const rest = this.#chunk.subarray(this.#used)
    const next = Buffer.alloc(Math.max(CHUNK_BYTES, length + PAIR_HEADER_BYTES))
    rest.copy(next)
    let filled = rest.length
    for (let hasEnded = false; filled < next.length && !hasEnded;) {
      const at = this.offset + filled
      const { bytesRead } = await this.#handle.read(next, filled, next.length - filled, at)
      filled += bytesRead
      hasEnded = bytesRead === 0
    }
    this.#chunk = next.subarray(0, filled)
    this.#used = 0
  }
}
