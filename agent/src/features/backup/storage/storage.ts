/** Where backups are kept: a directory, or a bucket of S3-compatible storage. */

/** Stored in the ledger. */
export type Place =
  | { readonly kind: 'directory'; readonly path: string }
  | {
      readonly kind: 's3'
      /** URL without a path */
      readonly endpoint: string
      readonly region: string
      readonly bucket: string
      /** without a slash at either end; may be empty */
      readonly prefix: string
    }

export interface Credentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

/** All that it takes to use a place. */
export interface Access {
  readonly place: Place
  /** null for a directory */
  readonly credentials: Credentials | null
}

export interface Listed {
  /** without its folder; ends in `/` if it is a folder */
  readonly name: string
  readonly bytes: number
}

/** Paths are relative to the place. Every method rejects with a message for the operator. */
export interface Storage {
  /** The file appears complete and durable, or not at all. */
  put(path: string, content: AsyncIterable<Uint8Array>): Promise<void>
  get(path: string): AsyncIterable<Uint8Array>
  /**
   * What a folder holds, sorted by name; nothing if there is no such folder.
   * @param folder empty, or ending in `/`
   * @param after only names that sort after this
   */
  list(folder: string, after?: string): AsyncIterable<Listed>
  /** Does nothing if there is no such file. */
  remove(path: string): Promise<void>
}

/** As an operator types it. @param path of a file or folder in the place */
export function placeText(place: Place, path = ''): string {
  const parts = place.kind === 's3' ? [`s3://${place.bucket}`, place.prefix] : [place.path]
  return [...parts, path.replace(/\/$/, '')].filter(part => part !== '').join('/')
}

/** What the fields of a bucket and its credentials may be. */
export const S3_NAMES = {
  endpoint: /^https?:\/\/[\w.:[\]-]{1,255}$/,
  region: /^[\w-]{1,64}$/,
  bucket: /^\w[\w.-]{2,62}$/,
  prefix: /^(?=.{0,512}$)(?:[\w-][\w.-]*(?:\/[\w-][\w.-]*)*)?$/,
  key: /^[!-~]{1,256}$/,
} as const
