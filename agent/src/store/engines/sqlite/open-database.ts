import { existsSync, readFileSync, statSync } from 'node:fs'
import { type FileLock, lockExclusively } from '../../../lib/os/file-lock.ts'
import type { Identity } from '../../../raft/types.ts'
import type { Applied } from '../../../sdk/engine/state-machine.ts'
import { Checkpointer } from './checkpointer.ts'
import { type ChecksumTrailer, withoutTrailer } from './checksums/checksum-trailer.ts'
import { linkWal, unlinkWal } from './checksums/merged-wal.ts'
import { PageVerifier } from './checksums/page-verifier.ts'
import {
  type DatabaseLocation,
  openDatabase,
  type ReplaceStep,
  replaceDatabase,
} from './database.ts'
import type { EngineDefinition } from './engine.ts'
import { requireUndamaged } from './snapshots.ts'
import { SqliteStore } from './store.ts'

/** Verifying a file of this size takes about a quarter of a second. */
const EARLY_BYTES_MAX = 256 * 1024 * 1024

interface Parts<Query, Answer> {
  readonly store: SqliteStore<Query, Answer>
  readonly lock: FileLock | null
  readonly verifier: PageVerifier | null
}

/**
 * What a state machine holds between `open` and `close`: the connection, and for a file its lock, checkpoint thread and
 * page checksums. They must be opened, replaced and closed in a fixed order.
 */
export class OpenDatabase<Query, Answer> {
  readonly identity: Identity
  store: SqliteStore<Query, Answer>
  checkpointer: Checkpointer | null
  verifier: PageVerifier | null
  readonly #file: string | null
  readonly #definition: EngineDefinition<Query, Answer>
  readonly #lock: FileLock | null

  static inMemory<Query, Answer>(
    definition: EngineDefinition<Query, Answer>,
    identity: Identity,
  ): OpenDatabase<Query, Answer> {
    const store = openStore({ file: null }, definition, identity)
    return new OpenDatabase(null, definition, identity, { store, lock: null, verifier: null })
  }

  /** @param start gets the database at once. If it throws, the lock is released, as after any other error */
  static async inFile<Query, Answer>(
    file: string,
    definition: EngineDefinition<Query, Answer>,
    { identity, mayVerifyLate }: { readonly identity: Identity; readonly mayVerifyLate: boolean },
    start: (open: OpenDatabase<Query, Answer>) => Applied,
  ): Promise<Applied> {
    const lock = lockExclusively(file)
    let verifier: PageVerifier | null = null
    try {
      verifier = await PageVerifier.open(file, mayVerifyLate ? EARLY_BYTES_MAX : undefined)
      verifier ??= await prepareFile(file, definition, identity)
      const store = openStore({ file }, definition, identity)
      return start(new OpenDatabase(file, definition, identity, { store, lock, verifier }))
    } catch (error) {
      await verifier?.late?.close()
      lock.release()
      throw error
    }
  }

  private constructor(
    file: string | null,
    definition: EngineDefinition<Query, Answer>,
    identity: Identity,
    { store, lock, verifier }: Parts<Query, Answer>,
  ) {
    this.#file = file
    this.#definition = definition
    this.identity = identity
    this.store = store
    this.#lock = lock
    this.verifier = verifier
    this.checkpointer = file === null ? null : new Checkpointer(file)
  }

  /** Must precede `replace`. Queries still work afterwards, writes do not. */
  async prepareReplacement(): Promise<void> {
    this.store.commit()
    await this.checkpointer?.pin()
    await this.verifier?.record()
    await this.store.closeReaders()
    await this.store.walSynced()
    // A crash may leave the database without its WAL. It must then be a state that once existed.
    await this.checkpointer?.copyToDatabase()
    await this.checkpointer?.close()
  }

  /** Puts a snapshot in the place of the database. */
  replace(snapshot: string, trailer: ChecksumTrailer, onStep: (step: ReplaceStep) => void): void {
    const file = this.#file
    this.store.close()
    // That descriptor is one of the old file.
    void this.verifier?.late?.close()
    let location: DatabaseLocation
    if (file === null) {
      location = { file: null, image: withoutTrailer(readFileSync(snapshot)) }
    } else {
      location = { file }
      replaceDatabase(file, snapshot, onStep)
      this.verifier = PageVerifier.openSnapshot(file, trailer)
    }
    this.store = openStore(location, this.#definition, this.identity)
    this.checkpointer = file === null ? null : new Checkpointer(file)
  }

  /** Does not commit. */
  async close(): Promise<void> {
    await this.store.committing
    await this.store.walSynced()
    // There is nothing to protect if somebody has removed the data directory.
    if (this.#file !== null && existsSync(this.#file)) await this.verifier?.record()
    await this.store.closeReaders()
    // In this order: the connection that is closed last moves the rest of the WAL, which should
    // happen in the thread; and the lock must outlive both connections.
    this.store.close()
    await this.checkpointer?.close()
    await this.verifier?.late?.close()
    if (this.#file !== null) unlinkWal(this.#file)
    this.#lock?.release()
  }
}

/** Creates a new database, or verifies one without page checksums. Leaves no WAL. */
async function prepareFile<Query, Answer>(
  file: string,
  definition: EngineDefinition<Query, Answer>,
  identity: Identity,
): Promise<PageVerifier> {
  if (existsSync(file) && statSync(file).size > 0) {
    await requireUndamaged(file, definition.checksummedTable)
  }
  const db = openDatabase({ file }, identity, definition)
  const pageBytes = Number(db.pragma('page_size', { simple: true }))
  db.close()
  return PageVerifier.create(file, pageBytes)
}

function openStore<Query, Answer>(
  location: DatabaseLocation,
  definition: EngineDefinition<Query, Answer>,
  identity: Identity,
): SqliteStore<Query, Answer> {
  const db = openDatabase(location, identity, definition)
  if (location.file !== null) linkWal(location.file)
  return new SqliteStore(db, location.file, definition)
}
