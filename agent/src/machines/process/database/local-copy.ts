/** This node's copy of a state machine's database: the file, how far it has got, and the connection to it. It is a cache of the records. */

import { setTimeout as pause } from 'node:timers/promises'
import type Database from 'better-sqlite3'
import { assert } from '../../../lib/pure/assert.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { PAGE_BYTES } from '../../shared/database-formats.ts'
import { FILE_ERROR, type Place } from '../../shared/protocol.ts'
import { output } from '../output.ts'
import { ReadingConnection, WritingConnection } from './connections.ts'
import { FileDamaged, PageFile } from './page-file.ts'
import { deletePosition, writePosition } from './position.ts'
import { Interrupted, type RecordsLink, Recovery } from './recovery.ts'
import type { WalBatch } from './wal-batch.ts'

const LOCK_POLL_MS = 10
/** The position is written after one of these, which bounds the replay of the next process. */
const POSITION_AFTER = { BATCHES: 64, BYTES: 256 * 1024 }
/** So many parts are verified whenever a file is opened. */
const FIRST_PARTS = 8

interface Opened {
  readonly place: Place
  readonly file: PageFile
  readonly recovery: Recovery
}

export class LocalCopy {
  readonly #agent: RecordsLink
  #opened: Opened | null = null
  #connection: ReadingConnection | WritingConnection | null = null
  /** The file has exactly the batches up to `Recovery.sequence`, so SQLite may read it. */
  #isWhole = false
  /** The reading connection has not seen the last raw writes. */
  #isStale = false
  #notedSequence = 0
  #scrubbedPart = 0

  constructor(agent: RecordsLink) {
    this.#agent = agent
  }

  /** The last batch in the file; null if the file cannot be used now. */
  get position(): Pick<Recovery, 'sequence' | 'index'> | null {
    return this.#isWhole && this.#isWanted ? this.#open.recovery : null
  }

  get file(): PageFile {
    return this.#open.file
  }

  /** Tries to reach the head. @throws if this process cannot go on */
  async advance(): Promise<void> {
    this.closeIfUnwanted()
    try {
      if (this.#opened === null) await this.#start()
      else await this.#follow(this.#opened)
    } catch (error) {
      if (error instanceof Interrupted) this.close()
      else this.onDamage(error)
    }
  }

  /** Advances until the file can be used. @throws Error with a message for the operator */
  async reachHead(): Promise<number> {
    for (;;) {
      if (this.#agent.view.database === undefined)
        throw new Error('the database was removed or replaced meanwhile')
      await this.advance()
      if (this.position !== null) return this.position.sequence
    }
  }

  reader(): Database.Database {
    if (this.#isStale && this.#connection instanceof ReadingConnection) this.#connection.refresh()
    this.#isStale = false
    this.#connection ??= new ReadingConnection(this.file)
    return this.#connection.db
  }

  writer(): WritingConnection {
    if (this.#connection instanceof WritingConnection) return this.#connection
    this.disconnect()
    const connection = new WritingConnection(this.file)
    this.#connection = connection
    return connection
  }

  /** Moves a stored batch into the file. If that fails, as on a full disk, the batch comes from the records later. */
  confirm(batch: WalBatch, index: number): void {
    if (this.#opened === null) return
    const { recovery } = this.#opened
    try {
      this.writer().checkpoint(batch)
    } catch (error) {
      this.#isWhole = false
      if (error instanceof FileDamaged) this.onDamage(error)
      else output.addError(FILE_ERROR, error)
      this.close()
      return
    }
    recovery.sequence++
    recovery.index = index
    recovery.appliedBytes += batch.bytes
    this.#noteIfDue()
  }

  /** Drops a batch that is not confirmed. */
  disconnect(): void {
    this.#connection?.close()
    this.#connection = null
  }

  /** Verifies the next parts, going round the file. @throws FileDamaged */
  scrub(parts: number): void {
    const { file } = this
    file.requireUntouched()
    const all = Math.max(1, file.parts)
    for (let left = Math.min(parts, all); left > 0; left--)
      file.readPart(this.#scrubbedPart++ % all)
  }

  /** Gives up a damaged file, so that the next `advance` loads the snapshot. @throws any other error than `FileDamaged` */
  onDamage(error: unknown): void {
    if (!(error instanceof FileDamaged)) throw error
    const { file, place } = this.#open
    output.addError(
      FILE_ERROR,
      `${file.path} is built again from the store, because ${error.message}`,
    )
    deletePosition(place.directory)
    this.#isWhole = false
    this.close()
  }

  /** Leaves the file to another process, if the view says so. */
  closeIfUnwanted(): void {
    if (!this.#isWanted) this.close()
  }

  close(): void {
    this.disconnect()
    if (this.#isWhole) this.#note()
    this.#isWhole = false
    this.#opened?.file.close()
    this.#opened = null
  }

  get #open(): Opened {
    assert(this.#opened !== null, 'only an open file is used')
    return this.#opened
  }

  get #isWanted(): boolean {
    return this.#agent.view.database?.epoch === this.#opened?.place.epoch
  }

  async #start(): Promise<void> {
    const place = this.#agent.view.database
    const file = place && PageFile.open(place.directory)
    if (!file) {
      await pause(LOCK_POLL_MS)
      // The reply has a new view.
      await this.#agent.source.readSnapshot()
      return
    }
    const isOpen = (): boolean => this.#opened?.file === file && this.#isWanted
    const recovery = new Recovery(this.#agent, file, place, isOpen)
    this.#opened = { place, file, recovery }
    await recovery.start()
    if (!isOpen()) throw new Interrupted()
    file.prepareFor('rollback')
    this.#scrubbedPart = 0
    this.scrub(FIRST_PARTS)
    // A file that was cut off lacks its end.
    file.read(file.bytes / PAGE_BYTES - 1)
    this.#isWhole = true
    this.#note()
  }

  async #follow(opened: Opened): Promise<void> {
    if (this.#connection instanceof WritingConnection) this.disconnect()
    this.#isWhole = false
    this.#isStale = true
    await opened.recovery.follow()
    if (this.#opened !== opened) throw new Interrupted()
    this.#isWhole = true
    this.#noteIfDue()
  }

  #noteIfDue(): void {
    const { sequence, appliedBytes } = this.#open.recovery
    const batches = sequence - this.#notedSequence
    if (batches >= POSITION_AFTER.BATCHES || appliedBytes >= POSITION_AFTER.BYTES) this.#note()
  }

  #note(): void {
    const { place, file, recovery } = this.#open
    const { sequence } = recovery
    const position = { sequence, epoch: place.epoch, table: file.checksums.table }
    // If this fails, the next process replays more.
    parsedOrNull(() => writePosition(place.directory, position))
    this.#notedSequence = sequence
    recovery.appliedBytes = 0
  }
}
