/**
 * Collects the parts of a large import of rules in the leader's memory, for `RuleBook.import`. The
 * client sends one part per request, and nothing is stored until the last part has come. The client
 * then repeats its request until the result is ready.
 */

import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { thousands } from '../../../lib/pure/format.ts'
import {
  IMPORT_CHANGES_MAX,
  type ImportPart,
  type RuleChange,
} from '../../model/rules/api-types.ts'
import type { RuleWriteResult } from '../rule-writer.ts'

/** The state of an import. Once the import has ended, the state is the result of its write. */
export type UploadProgress =
  | RuleWriteResult
  | { readonly kind: 'receiving' }
  | { readonly kind: 'storing' }
  /** This leader has not received an earlier part. */
  | { readonly kind: 'unknown' }
  | { readonly kind: 'busy'; readonly why: string }

type Store = (changes: readonly RuleChange[]) => Promise<RuleWriteResult>

/** One import, from its first part until it is forgotten. */
interface Upload {
  changes: RuleChange[]
  /** The number of parts received so far. */
  parts: number
  /** The size of the changes as JSON. It is reset to 0 when the import has ended. */
  bytes: number
  /** The result of storing the import, or null until the last part has come. */
  result: Promise<RuleWriteResult> | null
  cancelTimer: Cancel
}

/** The maximum size of all imports in progress together. */
const BYTES_MAX = 256 * 1024 * 1024
const UPLOADS_MAX = 100
/** An import whose client is silent for this long is forgotten. */
const IDLE_MS = 60_000
/** A request waits this long for the result. Then the client asks again. */
const WAIT_MS = 1_000

export class ImportUploads {
  readonly #clock: Pick<Clock, 'after'>
  readonly #uploads = new Map<string, Upload>()

  constructor(clock: Pick<Clock, 'after'>) {
    this.#clock = clock
  }

  /**
   * Adds a part. A repeated part changes nothing.
   * @param store called once, with all changes
   */
  async add({ id, part, changes, isLast }: ImportPart, store: Store): Promise<UploadProgress> {
    if (part === 0 && !this.#uploads.has(id)) {
      if ([...this.#uploads.values()].filter(({ bytes }) => bytes > 0).length >= UPLOADS_MAX)
        return { kind: 'busy', why: `${UPLOADS_MAX} imports are under way; try again in a minute` }
      this.#uploads.set(id, { changes: [], parts: 0, bytes: 0, result: null, cancelTimer() {} })
    }

    const upload = this.#uploads.get(id)
    if (upload === undefined || part > upload.parts) return { kind: 'unknown' }
    upload.cancelTimer()
    upload.cancelTimer = this.#clock.after(IDLE_MS, () => this.#forget(id))

    if (part === upload.parts && upload.result === null) {
      const refusal = this.#append(upload, changes)
      if (refusal !== null) {
        this.#forget(id)
        return refusal
      }
      if (isLast) upload.result = this.#store(upload, store)
    }

    if (upload.result === null) return { kind: 'receiving' }
    const progress = await this.#awaitBriefly(upload.result)
    // A failed write may still have been committed. So forget the upload: if the client asks again,
    // `RuleBook.import` then looks up the real outcome in the stored records.
    if (progress.kind === 'failed') this.#forget(id)
    return progress
  }

  stop(): void {
    for (const id of this.#uploads.keys()) this.#forget(id)
  }

  /**
   * Adds the changes of a part to the upload. Returns a refusal if that exceeds a limit, else null.
   */
  #append(upload: Upload, changes: readonly RuleChange[]): UploadProgress | null {
    upload.parts++
    upload.changes.push(...changes)
    upload.bytes += JSON.stringify(changes).length
    if (upload.changes.length > IMPORT_CHANGES_MAX || upload.bytes > BYTES_MAX) {
      const limit = `${thousands(IMPORT_CHANGES_MAX)} changes and ${BYTES_MAX / 2 ** 20} MiB`
      return { kind: 'no-room', why: `an import has at most ${limit}; nothing was changed` }
    }

    const bytes = [...this.#uploads.values()].reduce((sum, other) => sum + other.bytes, 0)
    if (bytes <= BYTES_MAX) return null
    return { kind: 'busy', why: 'other large imports are under way; try again in a minute' }
  }

  #store(upload: Upload, store: Store): Promise<RuleWriteResult> {
    const result = store(upload.changes)
    const release = (): void => {
      upload.changes = []
      upload.bytes = 0
    }
    result.then(release, release)
    return result
  }

  #awaitBriefly(result: Promise<RuleWriteResult>): Promise<UploadProgress> {
    return new Promise((resolve, reject) => {
      const cancel = this.#clock.after(WAIT_MS, () => resolve({ kind: 'storing' }))
      void result.then(resolve, reject).finally(cancel)
    })
  }

  #forget(id: string): void {
    this.#uploads.get(id)?.cancelTimer()
    this.#uploads.delete(id)
  }
}
