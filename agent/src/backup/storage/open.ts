/**
 * Chooses the implementation of `Storage` for a backup location. Both the leader's uploads and a
 * restore open their storage here.
 */

import { RETRY_FOR_MS } from './retries.ts'
import {
  type Storage,
  type StorageAccess,
  type StorageOptions,
  storageLocationText,
} from './storage.ts'

/** Opens a directory or a bucket. The S3 library is loaded only for a bucket. */
export async function openStorage(
  { place, credentials }: StorageAccess,
  options: StorageOptions = { retryForMs: RETRY_FOR_MS.long },
): Promise<Storage> {
  if (place.kind === 'directory') {
    const { DirectoryStorage } = await import('./directory.ts')
    return new DirectoryStorage(place.path, options.retryForMs)
  }
  if (credentials === null)
    throw new Error(`there are no credentials for ${storageLocationText(place)}`)
  const { S3Storage } = await import('./s3.ts')
  return new S3Storage(place, credentials, options)
}
