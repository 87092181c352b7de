/** What ./protocol.ts has only for state machines with a database. */

import type { Migrated, MigrateOptions } from '../../sdk/machine/database/migrations.ts'
import type { SqlRows } from '../../types/machine-data.ts'
import type { ChangedRows } from '../../types/machine-repair.ts'

export type { Migrated, MigrateOptions }

/** The `part` of errors about the file. */
export const FILE_ERROR = 'database file'

/** The fields of the head that describe the database. */
export interface DatabaseHead {
  /** The id is random. It stays through deployments, unless one replaces the data. */
  readonly id: string
  /** Names the content of the file after the last batch: see checksums.ts. */
  readonly digest: string
  /** The time of the last command, in Unix ms. */
  readonly timeMs: number
}

/** Where a process keeps its file. */
export interface Place {
  readonly directory: string
  /**
   * Changes when the agent starts or its store is replaced. The file may then have lost writes in a power cut, or contain batches
   * that a restore has undone. So a process trusts the saved checksums only within one epoch (rule G2).
   */
  readonly epoch: string
}

export interface DatabaseView extends DatabaseHead, Place {
  readonly commands: number
  readonly bytes: number
  readonly bytesMax: number
}

/** The fields of a new batch that describe the database after it. */
export interface DatabaseChange extends Omit<DatabaseHead, 'id'> {
  /** The digest of the file before this batch. */
  readonly base: string
  /** This is set if the batch is that of `machine query --write`. */
  readonly repaired?: ChangedRows
}

export interface FileSummary {
  readonly digest: string
  readonly parts: number
  readonly usedBytes: number
}

/** @template NewBatch the type of this name in ./protocol.ts */
export interface DatabaseCalls<NewBatch> {
  /** Runs the migrations of a trial on the uploaded file at this place, or on an empty one. */
  create(place: Place, options: MigrateOptions): Promise<Migrated & FileSummary>
  /** Runs the migrations of a trial on the file that the view names. Their changes stay in the WAL. */
  migrate(options: MigrateOptions): Promise<Migrated & { readonly batch: NewBatch }>
  /** Returns one part of the batch that is being stored. */
  batchPart(part: number): Uint8Array
  /** The number of parts that the file has at the head. */
  fileParts(): Promise<number>
  /** @param known the hash that this part had before. `packed` is null if it still has that */
  filePart(part: number, known: string): Promise<FilePart>
  select(sql: string): Promise<SqlRows>
  /**
   * Runs the SQL of `machine query --write` as a command.
   * @param key works like an `Idempotency-Key`. With null, it is a dry run
   * @throws NotServing if it has not run, and the call may be repeated
   */
  repair(sql: Uint8Array, key: string | null): Promise<Repaired>
}

export type Repaired = ChangedRows | { readonly refusal: string } | 'unknown'

export interface FilePart {
  readonly hash: string
  readonly packed: Uint8Array | null
}
