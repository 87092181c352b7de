/** Keeps the parts of large files (parts.ts) in the records `structure/parts/<hash of the file>/<number>`. */

import { commit, Records } from '../../../platform/records.ts'
import type { StoreNode } from '../../../server/site-manager/interface.ts'
import type { Manifest } from './files.ts'
import { PART_BYTES, type PartReader } from './parts.ts'
import { conflict } from './requests.ts'

const PARTS = new Records<Buffer>('structure/parts/')

/** Of the files in parts in all kept revisions, before compression. Older revisions are dropped. */
const KEPT_BYTES_MAX = 256 * 1024 * 1024
/** Parts that no push has used stay for this time. */
const UPLOAD_MS = 600_000
/** A push has at most 2,000 files, and 256 further parts. */
const UNUSED_PARTS_MAX = 5_000
const DELETIONS_PER_ENTRY = 8

export interface Part {
  readonly sha256: string
  readonly number: number
  readonly content: Buffer
}

export class PartStore {
  readonly #node: StoreNode
  /** The monotonic time of the last upload to this node, by the hash of a file that no revision has yet. */
  readonly #uploadedAt = new Map<string, number>()

  constructor(node: StoreNode) {
    this.#node = node
  }

  readonly read: PartReader = async (sha256, number) =>
    (await PARTS.get(this.#node, `${sha256}/${number}`))?.bytes ?? null

  /**
   * Writes the parts in one log entry.
   * @param used the hashes of the files that revisions have. Their parts are never replaced
   */
  async write(parts: readonly Part[], used: ReadonlySet<string>): Promise<void> {
    const stored = new Set(await PARTS.ids(this.#node))
    const idOf = ({ sha256, number }: Part) => `${sha256}/${number}`
    const wanted = parts.filter(part => !used.has(part.sha256) || !stored.has(idOf(part)))
    if (wanted.length === 0) return
    const unused = [...stored].filter(id => !used.has(hashIn(id)))
    if (unused.length > UNUSED_PARTS_MAX || bytesOf(unused, () => true) > KEPT_BYTES_MAX) {
      const problem = `unfinished pushes have left more than ${KEPT_BYTES_MAX / 2 ** 20} MiB or ${UNUSED_PARTS_MAX} parts of files, which are deleted after ${UPLOAD_MS / 60_000} minutes; push again then`
      throw conflict(problem)
    }
    for (const { sha256 } of wanted) this.#uploadedAt.set(sha256, performance.now())
    await commit(
      this.#node,
      wanted.map(part => PARTS.set(idOf(part), part.content)),
    )
  }

  /** Deletes the parts of all other files, except those of recent uploads. */
  async keepOnly(used: () => Promise<ReadonlySet<string>>): Promise<void> {
    const ids = await PARTS.ids(this.#node)
    if (ids.length === 0) return
    const kept = await used()
    for (const [hash, at] of this.#uploadedAt)
      if (kept.has(hash) || performance.now() > at + UPLOAD_MS) this.#uploadedAt.delete(hash)
    const unused = ids.filter(id => !kept.has(hashIn(id)) && !this.#uploadedAt.has(hashIn(id)))
    while (unused.length > 0) {
      const deletions = unused.splice(0, DELETIONS_PER_ENTRY).map(id => PARTS.delete(id))
      await commit(this.#node, deletions)
    }
  }

  /** How many of the revisions fit into `KEPT_BYTES_MAX`. @param manifests loads them, newest first */
  async countFitting(manifests: readonly (() => Promise<Manifest>)[]): Promise<number> {
    const ids = await PARTS.ids(this.#node)
    if (bytesOf(ids, () => true) <= KEPT_BYTES_MAX) return manifests.length
    const hashes = new Set<string>()
    for (const [position, load] of manifests.entries()) {
      for (const hash of (await load()).values()) hashes.add(hash)
      if (bytesOf(ids, hash => hashes.has(hash)) > KEPT_BYTES_MAX) return position
    }
    return manifests.length
  }
}

/** Rounds each file down to whole parts, so that the many small files of a first push count nothing. */
function bytesOf(ids: readonly string[], counts: (hash: string) => boolean): number {
  return ids.filter(id => !id.endsWith('/0') && counts(hashIn(id))).length * PART_BYTES
}

function hashIn(id: string): string {
  return id.slice(0, id.indexOf('/'))
}
