/**
 * A deployment in parts, from feature level 11 on. The command cuts the `Bundle` and each asset into parts, which are named by
 * their hashes, so a part that the cluster has is neither sent nor stored again.
 *
 *     ask which parts are missing ─► upload those in chunks, each part after its length as u32 ─► deploy with the list of all
 */

export const MACHINE_PARTS_PATH = '/v1/cluster/machine-parts'
/** The error code of a deployment that names a part which is neither stored nor uploaded. */
export const PARTS_MISSING = 'PARTS_MISSING'

export const PARTS = {
  /** A part is one record. Those of an asset have exactly this size, except for the last. */
  bytes: 16 * 1024,
  /** For one deployment, so that their hashes fit into one request. */
  max: 25_000,
  /** For the `Bundle` as JSON, with its source map, and the assets. It also counts 4 bytes for each part of an upload. */
  totalBytes: 96 * 2 ** 20,
} as const

/** The hashes of the parts of a deployment. It is stored as JSON. */
export interface PartList {
  readonly bundle: readonly string[]
  readonly assets: readonly string[]
}

/** A file of a state machine's `assets`, whose bytes are in the store. */
export interface StoredAsset {
  /** Its path below the folder. */
  readonly name: string
  readonly type: string
  readonly etag: string
  readonly bytes: number
  readonly parts: readonly string[]
}

/** Consecutive parts of an asset. `start` and the exclusive `end` count from the beginning of the first part. */
export interface StoredRange {
  readonly parts: readonly string[]
  readonly start: number
  readonly end: number
}
