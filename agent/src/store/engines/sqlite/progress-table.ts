import type { Database, Statement } from 'better-sqlite3'
import { assert } from '../../../lib/pure/assert.ts'
import type { LogPosition } from '../../../raft/types.ts'

/** The applied position and what belongs to it. */
export interface ProgressRow extends LogPosition {
  readonly configuration: Uint8Array
  /** see `StateHash.bytes` */
  readonly chain: Uint8Array
  /** the log's time, Unix ms; never falls */
  readonly nowMs: number
  /** number of idempotency keys that are stored */
  readonly idempotencyKeys: number
}

/** The one row of the table `_raft`, which every transaction of the agent changes. */
export class ProgressTable {
  readonly #select: Statement<[], ProgressRow>
  readonly #update: Statement<[ProgressRow]>

  constructor(db: Database) {
    this.#select = db.prepare(
      `SELECT applied_index AS "index", applied_term AS term, configuration, chain,
         time_ms AS nowMs, sessions AS idempotencyKeys FROM _raft`,
    )
    this.#update = db.prepare(
      `UPDATE _raft SET applied_index = @index, applied_term = @term, configuration = @configuration,
         chain = @chain, time_ms = @nowMs, sessions = @idempotencyKeys`,
    )
  }

  read(): ProgressRow {
    const row = this.#select.get()
    assert(row !== undefined, 'table _raft has one row')
    return row
  }

  requireAt({ index, term }: LogPosition): void {
    const stored = this.#select.get()
    const isOurs = stored?.index === index && stored.term === term
    assert(isOurs, 'the stored position is the one that this process committed')
  }

  write(row: ProgressRow): void {
    assert(this.#update.run(row).changes === 1, 'table _raft has one row')
  }
}
