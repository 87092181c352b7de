/** What a replayed backup holds, for the report that a restore or `backups verify` prints. */
export interface Contents {
  readonly counts: { readonly keys: number; readonly sites: number; readonly certificates: number }
  /** The deployed state machines. */
  readonly machines: readonly { readonly name: string; readonly version: number }[]
  /**
   * The id of the secret in `certificates.key` that encrypts the certificates' private keys, or
   * null if there is none.
   */
  readonly keyId: string | null
  /** Whether the store has keys below `nginx/`, where config sync usually keeps nginx's files. */
  readonly hasNginxKeys: boolean
  /** The things that the data depends on, but that no backup contains. */
  readonly missing: readonly string[]
  /** Warnings about restored rules that may not fit the new hosts. */
  readonly notes: readonly string[]
}
