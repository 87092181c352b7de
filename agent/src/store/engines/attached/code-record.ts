/** The file `<name>.module`, which says which code has computed the state of an attached engine. A repair sets it aside with the state. */

import { createErrorLog } from '../../../lib/os/error-log.ts'
import { readIfExists, replaceDurably } from '../../../lib/os/files.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { AttachedEngine, CodeRecord, CodeRecordStore } from './attached-engine.ts'

/** @param recordFile null in memory */
export function attachedEngineOf(
  known: Pick<AttachedEngine, 'digest' | 'memory'>,
  recordFile: string | null,
): AttachedEngine {
  const openRecord = (logger: Logger) => new CodeRecordFile(recordFile, logger)
  return { ...known, openRecord, openErrorLog: createErrorLog }
}

/** A lost or outdated record costs a comparison, so no error of this file stops the node. */
class CodeRecordFile implements CodeRecordStore {
  readonly #file: string | null
  readonly #logger: Logger
  #written: Promise<void> = Promise.resolve()

  constructor(file: string | null, logger: Logger) {
    this.#file = file
    this.#logger = logger
  }

  async read(): Promise<CodeRecord | null> {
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
      this.#logger.warn({ err }, `cannot read ${this.#file}, so the engine counts as changed`)
      return null
    }
  }

  write(record: CodeRecord): Promise<void> {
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
