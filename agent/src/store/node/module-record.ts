/** The file `<name>.module`, which says which code has computed the state of a user's module. A repair sets it aside with the state. */
import type { Logger } from '../../shared/lib/logger.ts'
import { readIfExists, replaceDurably } from '../../shared/os/files.ts'

export interface ModuleRecord {
  /** `UserModule.digest`. Empty while a changed module awaits its comparison. */
  readonly digest: string
  /** See `ModuleState`. */
  readonly hasNewFormat: boolean
  /** This code has run here under a release that did not compare states. */
  readonly isInherited: boolean
  /** This code does not always write one state as the same bytes. */
  readonly isUnstable: boolean
  /** The agent has stored all applied entries at its stop. */
  readonly isClosed: boolean
}

/** A lost or outdated record costs a comparison, so no error of this file stops the node. */
export class ModuleRecordFile {
  readonly #file: string | null
  readonly #logger: Logger
  #written: Promise<void> = Promise.resolve()

  constructor(file: string | null, logger: Logger) {
    this.#file = file
    this.#logger = logger
  }

  async read(): Promise<ModuleRecord | null> {
    try {
      const bytes = this.#file === null ? null : await readIfExists(this.#file)
      if (bytes === null) return null
      const record = JSON.parse(Buffer.from(bytes).toString())
      return {
        digest: String(record.digest),
        hasNewFormat: !!record.hasNewFormat,
        isInherited: !!record.isInherited,
        isUnstable: !!record.isUnstable,
        isClosed: !!record.isClosed,
      }
    } catch (err) {
      this.#logger.warn({ err }, `cannot read ${this.#file}, so the module counts as changed`)
      return null
    }
  }

  /** Writes in the order of the calls. */
  write(record: ModuleRecord): Promise<void> {
    const file = this.#file
    if (file === null) return this.#written
    this.#written = this.#written
      .then(() => replaceDurably(file, JSON.stringify(record)))
      .catch(err => this.#logger.warn({ err }, `cannot write ${file}`))
    return this.#written
  }

  drained(): Promise<void> {
    return this.#written
  }
}
