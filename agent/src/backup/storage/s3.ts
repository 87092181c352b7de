/**
 * Implements `Storage` for scheduled backups in an S3-compatible bucket, through the AWS SDK.
 *
 *     s3.ts              the operations as S3 requests, which retries.ts repeats
 *     s3-connection.ts   one attempt with a timeout; the addressing style, and the settings of the SDK's client
 *     s3-errors.ts       which errors are transient, and their messages
 *
 * `openStorage` imports this file only when a bucket is used, because the SDK is too large to load at
 * every start of the agent and the command line.
 */
import { createHash } from 'node:crypto'
import type { Readable } from 'node:stream'
import {
  AbortMultipartUploadCommand,
  type CompletedPart,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListObjectsV2Command,
  type ListObjectsV2Output,
  PutObjectCommand,
  type ServiceInputTypes,
  type ServiceOutputTypes,
  UploadPartCommand,
} from '@aws-sdk/client-s3'
import { withResumption, withRetries } from './retries.ts'
import { type S3Command, S3Connection, stallError } from './s3-connection.ts'
import { errorResponseOf, NON_S3_RESPONSE } from './s3-errors.ts'
import {
  type Bucket,
  type Credentials,
  type ListedFile,
  type Storage,
  StorageError,
  type StorageOptions,
} from './storage.ts'

interface S3Object {
  readonly Bucket: string
  readonly Key: string
}

interface Upload extends S3Object {
  readonly UploadId: string | undefined
}

/**
 * The size of each part of a multipart upload. It is fixed, because some services need parts of
 * equal size. S3 allows 10,000 parts, so a file may have 78 GiB.
 */
const PART_BYTES = 8 * 2 ** 20
/** The number of names that one page of a listing may have. */
const PAGE_NAMES = 1_000
/** The default time for which a request may make no progress. */
const STALL_MS = 15_000
/** An upload's timeout grows with its size, assuming a link of 1 Mbit/s. */
const BYTES_PER_MS = 125
/** The request that completes a multipart upload gets this much extra time for each part. */
const JOIN_PART_MS = 1_000

export class S3Storage implements Storage {
  /** The backup location: endpoint, region, bucket and key prefix. */
  readonly #place: Bucket
  readonly #connection: S3Connection
  readonly #prefix: string
  readonly #retryForMs: number
  readonly #stallMs: number

  constructor(place: Bucket, credentials: Credentials, options: StorageOptions) {
    this.#place = place
    this.#connection = new S3Connection(place, credentials)
    this.#prefix = place.prefix === '' ? '' : `${place.prefix}/`
    this.#retryForMs = options.retryForMs
    this.#stallMs = options.stallMs ?? STALL_MS
  }

  /** Uploads a small file in one request, and a larger one as a multipart upload. */
  async put(path: string, content: AsyncIterable<Uint8Array>): Promise<void> {
    const object = this.#objectAt(path)
    const sent: CompletedPart[] = []
    let upload: Upload | null = null
    let bytes = 0
    try {
      for await (const part of partsOf(content)) {
        if (upload === null && part.length < PART_BYTES) return await this.#putWhole(object, part)
        upload ??= {
          ...object,
          UploadId: (await this.#send(new CreateMultipartUploadCommand(object))).UploadId,
        }
        if (part.length > 0) sent.push(await this.#putPart(upload, sent.length + 1, part))
        bytes += part.length
      }
      if (upload !== null) await this.#completeUpload(upload, sent, bytes)
    } catch (error) {
      // Retries of this request would delay the report of the upload's error.
      const abort = upload && new AbortMultipartUploadCommand(upload)
      if (abort !== null) await this.#connection.send(abort, this.#stallMs).catch(() => null)
      throw error
    }
  }

  get(path: string, bytes = 0): AsyncIterable<Uint8Array> {
    const object = this.#objectAt(path)
    return withResumption(this.#retryForMs, offset => this.#download(object, offset, bytes))
  }

  async *list(folder: string, after = ''): AsyncGenerator<ListedFile> {
    const prefix = this.#prefix + folder
    const query = {
      Bucket: this.#place.bucket,
      Prefix: prefix,
      Delimiter: '/',
      MaxKeys: PAGE_NAMES,
    }
    // A request has either `StartAfter` or a token, because S3Proxy refuses one with both.
    let position: { StartAfter?: string; ContinuationToken?: string } =
      after === '' ? {} : { StartAfter: prefix + after }
    for (;;) {
      const page = await this.#send(new ListObjectsV2Command({ ...query, ...position }))
      yield* namesIn(page, prefix).filter(({ name }) => name > after)
      const token = page.NextContinuationToken
      if (!(page.IsTruncated ?? token)) return
      if (!token || token === position.ContinuationToken) {
        throw new StorageError(
          `${this.#place.endpoint} returned an incomplete listing of ${prefix}, and no new continuation token to fetch the rest`,
        )
      }
      position = { ContinuationToken: token }
    }
  }

  async remove(path: string): Promise<void> {
    await this.#send(new DeleteObjectCommand(this.#objectAt(path))).catch(error => {
      if (statusOf(error) !== 404) throw error
    })
  }

  #objectAt(path: string): S3Object {
    return { Bucket: this.#place.bucket, Key: this.#prefix + path }
  }

  #send<Input extends ServiceInputTypes, Output extends ServiceOutputTypes>(
    command: S3Command<Input, Output>,
    extraMs = 0,
  ): Promise<Output> {
    return withRetries(this.#retryForMs, () =>
      this.#connection.send(command, this.#stallMs + extraMs),
    )
  }

  async #putWhole(object: S3Object, body: Buffer): Promise<void> {
    const input = { ...object, ...withDigest(body) }
    await this.#send(new PutObjectCommand(input), body.length / BYTES_PER_MS)
  }

  async #putPart(upload: Upload, PartNumber: number, body: Buffer): Promise<CompletedPart> {
    const input = { ...upload, PartNumber, ...withDigest(body) }
    const { ETag } = await this.#send(new UploadPartCommand(input), body.length / BYTES_PER_MS)
    return { PartNumber, ETag }
  }

  async #completeUpload(upload: Upload, Parts: CompletedPart[], bytes: number): Promise<void> {
    const input = { ...upload, MultipartUpload: { Parts } }
    try {
      await this.#send(new CompleteMultipartUploadCommand(input), Parts.length * JOIN_PART_MS)
    } catch (error) {
      // A 404 may mean that an earlier attempt has completed the upload, and only its response was
      // lost. The object then exists with the right size.
      if (statusOf(error) !== 404) throw error
      const object = { Bucket: upload.Bucket, Key: upload.Key }
      const stored = await this.#send(new HeadObjectCommand(object)).catch(() => null)
      if (stored?.ContentLength !== bytes) throw error
    }
  }

  /**
   * Makes one attempt at a download.
   * @param bytes the size of the file, or 0 if it is not known
   */
  async *#download(object: S3Object, offset: number, bytes: number): AsyncGenerator<Uint8Array> {
    const input = offset === 0 ? object : { ...object, Range: `bytes=${offset}-` }
    try {
      const { Body, ContentRange, ContentLength, ContentType } = await this.#connection.send(
        new GetObjectCommand(input),
        this.#stallMs,
      )
      // A server may ignore `Range`, and send the whole file.
      let position = ContentRange === undefined ? 0 : offset
      const body = Body as Readable
      const hasOtherSize =
        bytes > 0 && ContentLength !== undefined && position + ContentLength !== bytes
      // A response of the wrong size, or an HTML page, cannot be the requested file. It may be the
      // page of a load balancer. If its bytes were yielded, the caller would conclude that the
      // backup is damaged.
      if (hasOtherSize || ContentType?.startsWith('text/html')) {
        body.destroy()
        throw new Error(NON_S3_RESPONSE)
      }
      for await (const chunk of chunksOf(body, this.#stallMs)) {
        const unread = chunk.subarray(Math.max(0, offset - position))
        position += chunk.length
        if (unread.length > 0) yield unread
      }
      if (position < bytes) throw new Error(`the response ends after ${position} of ${bytes} bytes`)
    } catch (error) {
      // Status 416 means that `offset` is at the end of the file. The previous attempt has then
      // delivered all bytes before it failed, so the download is complete.
      if (offset > 0 && offset >= bytes && statusOf(error) === 416) return
      throw this.#connection.toStorageError(error)
    }
  }
}

function statusOf(error: unknown): number | undefined {
  return error instanceof StorageError ? errorResponseOf(error.cause)?.status : undefined
}

/** Adds the MD5 digest, without which a bucket with Object Lock refuses an upload. */
function withDigest(body: Buffer): { Body: Buffer; ContentMD5: string } {
  return { Body: body, ContentMD5: createHash('md5').update(body).digest('base64') }
}

/** Returns the files and folders on one page of a listing, sorted, and without `prefix`. */
function namesIn(page: ListObjectsV2Output, prefix: string): ListedFile[] {
  const files = (page.Contents ?? []).map(({ Key = '', Size = 0 }) => ({ key: Key, bytes: Size }))
  const folders = (page.CommonPrefixes ?? []).map(({ Prefix = '' }) => ({ key: Prefix, bytes: 0 }))
  return [...files, ...folders]
    .map(({ key, bytes }) => ({ name: key.slice(prefix.length), bytes }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

/**
 * Yields a body's chunks, and fails if the server stalls. The time that the reader takes for a
 * chunk does not count.
 */
async function* chunksOf(body: Readable, stallMs: number): AsyncGenerator<Buffer> {
  const startTimer = () => setTimeout(() => body.destroy(stallError(stallMs)), stallMs)
  let timer = startTimer()
  try {
    for await (const chunk of body) {
      clearTimeout(timer)
      yield chunk
      timer = startTimer()
    }
  } finally {
    clearTimeout(timer)
  }
}

/** Yields parts of `PART_BYTES`, and then the rest, which may be empty. */
async function* partsOf(content: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  let buffered: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of content) {
    buffered.push(chunk)
    for (bytes += chunk.length; bytes >= PART_BYTES; bytes -= PART_BYTES) {
      const all = Buffer.concat(buffered)
      buffered = [all.subarray(PART_BYTES)]
      yield all.subarray(0, PART_BYTES)
    }
  }
  yield Buffer.concat(buffered)
}
