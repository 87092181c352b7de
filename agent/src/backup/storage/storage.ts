/**
 * Defines `Storage`, the interface through which scheduled backups are written and read, and the
 * types around it. A backup location (`place`) is a directory or a bucket of S3-compatible storage;
 * `directory.ts` and `s3.ts` implement the two.
 */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

/** A directory, or a bucket whose `prefix` has no slash at either end and may be empty. */
export type StorageLocation = Json<typeof storageLocation>

export type Bucket = Extract<StorageLocation, { kind: 's3' }>

export interface Credentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

/** A backup location with its credentials. */
export interface StorageAccess {
  readonly place: StorageLocation
  /** The credentials, or null for a directory. */
  readonly credentials: Credentials | null
}

export interface ListedFile {
  /** The name without its folder. It ends in `/` if it is a folder. */
  readonly name: string
  readonly bytes: number
}

export interface StorageOptions {
  /** How long a request is repeated after a transient error: see `RETRY_FOR_MS`. */
  readonly retryForMs: number
  /**
   * How long a request to S3 may make no progress. An upload gets extra time, enough to send its
   * body at 1 Mbit/s.
   */
  readonly stallMs?: number
}

interface StorageErrorOptions extends ErrorOptions {
  readonly isTransient?: boolean
  readonly retryForMs?: number
}

/**
 * An error of the storage itself. It says nothing about the content of a file, so it never means
 * that a backup is damaged.
 */
export class StorageError extends Error {
  override readonly name = 'StorageError'
  /** Whether the same request may succeed later. */
  readonly isTransient: boolean
  /** The longest time for which this error is worth retrying. */
  readonly retryForMs: number

  constructor(message: string, options: StorageErrorOptions = {}) {
    super(message, options)
    this.isTransient = options.isTransient ?? false
    this.retryForMs = options.retryForMs ?? Number.POSITIVE_INFINITY
  }
}

/**
 * A directory or bucket. Paths are relative to the backup location. Every method rejects with a
 * message for the operator.
 */
export interface Storage {
  /** Stores a file, which appears complete and durable, or not at all. */
  put(path: string, content: AsyncIterable<Uint8Array>): Promise<void>
  /**
   * @param bytes the file's size in a listing; a download that ends earlier has broken off
   * @throws StorageError
   */
  get(path: string, bytes?: number): AsyncIterable<Uint8Array>
  /**
   * Lists a folder, sorted by name. The list is empty if there is no such folder.
   * @param folder empty, or ending in `/`
   * @param after limits the list to the names that sort after this name
   * @throws StorageError
   */
  list(folder: string, after?: string): AsyncIterable<ListedFile>
  /** Deletes a file. It does nothing if there is no such file. */
  remove(path: string): Promise<void>
}

/**
 * Formats a backup location as an operator types it.
 * @param path a file or folder in that location
 */
export function storageLocationText(place: StorageLocation, path = ''): string {
  const parts = place.kind === 's3' ? [`s3://${place.bucket}`, place.prefix] : [place.path]
  return [...parts, path.replace(/\/$/, '')].filter(part => part !== '').join('/')
}

/** The valid forms of a bucket's fields and credentials. */
export const S3_PATTERNS = {
  endpoint: /^https?:\/\/[\w.:[\]-]{1,255}$/,
  region: /^[\w-]{1,64}$/,
  bucket: /^\w[\w.-]{2,62}$/,
  prefix: /^(?=.{0,512}$)(?:[\w-][\w.-]*(?:\/[\w-][\w.-]*)*)?$/,
  key: /^[!-~]{1,256}$/,
} as const

/** A backup location, as the schedule of backups stores it in the ledger. */
export const storageLocation = z
  .discriminatedUnion('kind', [
    z.strictObject({
      kind: z.literal('directory'),
      path: z
        .string()
        .regex(/^\/\P{Cc}{1,1023}$/u, 'must be an absolute path of up to 1,024 characters'),
    }),
    z.strictObject({
      kind: z.literal('s3'),
      endpoint: z.string().regex(S3_PATTERNS.endpoint).describe('A URL without a path.'),
      region: z.string().regex(S3_PATTERNS.region),
      bucket: z.string().regex(S3_PATTERNS.bucket),
      prefix: z.string().regex(S3_PATTERNS.prefix),
    }),
  ])
  .meta({ id: 'BackupPlace' })
