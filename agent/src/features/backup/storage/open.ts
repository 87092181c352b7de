import { RETRY_FOR_MS } from './retries.ts'
import { type Access, placeText, type Storage } from './storage.ts'

/** The library for S3 is loaded only for a bucket. @param retryForMs how long a request is repeated after a transient error */
export async function openStorage(
  { place, credentials }: Access,
  retryForMs: number = RETRY_FOR_MS.long,
): Promise<Storage> {
  if (place.kind === 'directory') {
    const { DirectoryStorage } = await import('./directory.ts')
    return new DirectoryStorage(place.path, retryForMs)
  }
  if (credentials === null) throw new Error(`there are no credentials for ${placeText(place)}`)
  const { S3Storage } = await import('./s3.ts')
  return new S3Storage(place, credentials, { retryForMs })
}
