/**
 * Brings a file to the stored head, from whatever it contains. It needs only this node's records.
 *
 *     position of this epoch ───────────────────────────┐
 *     position of another one ─► read all pages ────────┼─► apply the batches ─► compare the digest with the head's
 *     none, or the batches are gone ─► load the snapshot ┘
 *
 * Until the digests are equal, the file may be a mix of several states, and nothing reads it (rule G2).
 */

import { setTimeout as pause } from 'node:timers/promises'
import { requireRoom } from '../../../lib/os/disk-space.ts'
import { unpack } from '../../../lib/os/unpack.ts'
import {
  batchPartsFolder,
  decodeBatch,
  decodePartList,
  filePartFolder,
  hashOfPart,
  PART_BYTES,
} from '../../shared/database-formats.ts'
import type { DatabaseView, StateSource, StoredBatch, View } from '../../shared/protocol.ts'
import { Checksums } from './checksums.ts'
import { FileDamaged, type PageFile } from './page-file.ts'
import { deletePosition, readPosition } from './position.ts'

/** Long work lets other work run after so many parts. */
const PARTS_PER_STEP = 16
/**
 * The file can have batches that a restarted agent has not applied again yet. Waiting for the agent is quicker than loading a
 * large snapshot.
 */
const AHEAD = { POLL_MS: 100, POLLS: 50, STALE_MS: 500 }

/** What a file's process needs of the agent. */
export interface RecordsLink {
  readonly view: Pick<View, 'sequence' | 'database'> & {
    readonly node: Pick<View['node'], 'stalenessMs'>
  }
  readonly source: StateSource
  /** This is called before work on the whole file, which can take minutes. The runner reports when the state machine runs again. */
  enter(state: 'starting'): void
}

/** The file was closed meanwhile, or a newer snapshot has replaced a record. The caller starts again. */
export class Interrupted extends Error {}

export class Recovery {
  /** The last batch that the file has. */
  sequence = 0
  /** The log index of that batch, or 0 if it is unknown. */
  index = 0
  /** The size of the batches and snapshots that were applied since the owner last reset this count. */
  appliedBytes = 0
  readonly #agent: RecordsLink
  readonly #file: PageFile
  readonly #database: DatabaseView
  readonly #isOpen: () => boolean

  constructor(agent: RecordsLink, file: PageFile, database: DatabaseView, isOpen: () => boolean) {
    this.#agent = agent
    this.#file = file
    this.#database = database
    this.#isOpen = isOpen
  }

  /** Brings a file that was just opened to the head. @throws FileDamaged | Interrupted */
  async start(): Promise<void> {
    const position = readPosition(this.#database.directory)
    if (position === null) return this.#rebuild()
    this.sequence = position.sequence
    if (position.epoch === this.#database.epoch)
      this.#file.checksums = new Checksums(position.table)
    else await this.#scan()
    await this.follow()
  }

  /** @throws FileDamaged | Interrupted */
  async follow(): Promise<void> {
    const outcome = await this.#replay()
    if (outcome === 'gone') await this.#rebuild()
    if (outcome === 'differs') throw new FileDamaged('it differs from the stored checksums')
  }

  async #scan(): Promise<void> {
    this.#agent.enter('starting')
    const { parts } = this.#file
    for (let part = 0; part < parts; part++) {
      if (part % PARTS_PER_STEP === 0) await this.#snapshot()
      this.#file.scanPart(part)
    }
    for (let poll = 0; poll < AHEAD.POLLS; poll++) {
      const { stalenessMs } = this.#agent.view.node
      const isUpToDate = stalenessMs !== null && stalenessMs < AHEAD.STALE_MS
      if (isUpToDate || (await this.#replay()) !== 'differs') return
      await pause(AHEAD.POLL_MS)
      await this.#snapshot()
    }
  }

  /**
   * Loads the snapshot. Parts of the file that already have the right hash stay, so a second attempt after a newer snapshot
   * does not start from nothing.
   */
  async #rebuild(): Promise<void> {
    this.#agent.enter('starting')
    const file = this.#file
    const { id, directory } = this.#database
    const snapshot = await this.#snapshot()
    const read = async (folder: string): Promise<Uint8Array> =>
      (await this.#after(this.#agent.source.readPart(folder, 0))) ?? this.#missing(snapshot.id)
    const hashes = decodePartList(await read(snapshot.id))
    await this.#after(requireRoom(directory, (hashes.length - file.parts) * PART_BYTES))
    deletePosition(directory)
    file.checksums = new Checksums()
    file.resize(Math.min(file.bytes, hashes.length * PART_BYTES))
    for (const [part, hash] of hashes.entries()) {
      if (part >= file.parts || hashOfPart(file.scanPart(part)) !== hash) {
        const packed = await read(filePartFolder(id, hash))
        file.writePart(part, unpack('deflate', packed, PART_BYTES))
      }
      if ((part + 1) % PARTS_PER_STEP === 0) await this.#flush()
    }
    this.sequence = snapshot.sequence
    this.appliedBytes += snapshot.bytes
    const outcome = await this.#replay()
    if (outcome === 'gone') await this.#missing(snapshot.id)
    if (outcome === 'differs')
      throw new Error('the stored snapshot and batches do not give the stored checksums')
  }

  async #flush(): Promise<void> {
    await this.#after(this.#file.flush())
    await this.#snapshot()
  }

  async #missing(snapshot: string): Promise<never> {
    if ((await this.#snapshot()).id !== snapshot) throw new Interrupted()
    throw new Error('a stored part of the database is missing')
  }

  async #replay(): Promise<'equal' | 'differs' | 'gone'> {
    const agent = this.#agent
    let head = agent.view
    while (this.sequence < head.sequence) {
      const batches = await this.#after(agent.source.readBatches(this.sequence))
      if (batches === null) return 'gone'
      // Only the head has a digest. The reply may have brought a newer one.
      if (this.sequence + batches.length === agent.view.sequence) head = agent.view
      if (!(await this.#apply(batches.slice(0, head.sequence - this.sequence)))) return 'gone'
    }
    const isEqual =
      this.sequence === head.sequence && this.#file.checksums.digest === head.database?.digest
    return isEqual ? 'equal' : 'differs'
  }

  /** @returns false if a part is gone */
  async #apply(batches: readonly StoredBatch[]): Promise<boolean> {
    const waiting: Uint8Array[] = []
    for (const { bytes, index } of batches) {
      const { attempt, parts, patches } = decodeBatch(bytes)
      waiting.push(patches)
      for (let part = 0; part < parts; part++) {
        const folder = batchPartsFolder(this.#database.id, this.sequence + 1, attempt)
        const further = await this.#after(this.#agent.source.readPart(folder, part))
        if (further === null) return false
        this.#file.patch([...waiting.splice(0), further])
      }
      this.sequence++
      this.index = index
      this.appliedBytes += bytes.length
    }
    this.#file.patch(waiting)
    return true
  }

  /** Reads the stored snapshot. The call also renews the view, and shows the agent that this process is at work. */
  async #snapshot() {
    const snapshot = await this.#after(this.#agent.source.readSnapshot())
    if (snapshot === null) throw new Interrupted()
    return snapshot
  }

  /** Wraps every wait, since another process may own the file afterwards. */
  #after<Value>(wait: Promise<Value>): Promise<Value> {
    return wait.finally(() => {
      if (!this.#isOpen()) throw new Interrupted()
    })
  }
}
