/** What a voter or a feeder sends to one child. A child has no queue: it has an index, from which the parent goes on when the link has room. */
import { DecodeError } from '../../../lib/pure/bytes.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Link } from '../links/link-api.ts'
import type { OpenSnapshot, SignedBatch } from './feed-api.ts'
import { type Down, encodeDown } from './messages.ts'

/** Chunks of a snapshot that a child may ask for before it has got the first. */
export const READS_MAX = 8
/** A snapshot that the child does not read is closed after so many ticks, since it may hold a deleted file. */
const IDLE_TICKS_MAX = 120

/** Where the batches and snapshots come from. */
export interface Archive {
  /** The lowest index after which `read` has all entries. */
  oldest(): number
  /** Batches that follow each other, the first with the entry `after + 1`. Empty if that is gone. */
  read(after: number): Promise<readonly SignedBatch[]>
  /** A snapshot at `atLeast` or later. Null: none is here yet, ask again. */
  snapshot(atLeast: number): Promise<OpenSnapshot | null>
}

/** What all children of a parent share. */
export interface Stream {
  readonly archive: Archive
  /** The last index that may be sent. */
  head(): number
  /** From memory: the batch with the entry `after + 1`. */
  recent(after: number): SignedBatch | null
  /** Null if a batch has come since. */
  heartbeat(): SignedBatch | null
  /** Runs reads from the disk, one at a time. @param read returns how many bytes it has sent */
  inTurn(read: () => Promise<number>): Promise<void>
}

export class ChildFeed {
  readonly #link: Link
  readonly #stream: Stream
  readonly #onRead: () => void
  /** The child has the entries up to here, or they are on their way. Null: it wants no batches. */
  #sent: number | null = null
  #heartbeat: SignedBatch | null = null
  #wantedSnapshot: number | null = null
  #snapshot: OpenSnapshot | null = null
  #idleTicks = 0
  #offsets: number[] = []
  #isBlocked = false
  #isReading = false
  #isOpening = false
  #isClosed = false

  /** @param onRead called when a read from the disk has ended, so that `pump` is due */
  constructor(link: Link, stream: Stream, onRead: () => void) {
    this.#link = link
    this.#stream = stream
    this.#onRead = onRead
  }

  get isBlocked(): boolean {
    return this.#isBlocked
  }

  send(message: Down): void {
    if (!this.#link.send(encodeDown(message))) this.#isBlocked = true
  }

  onDrain(): void {
    this.#isBlocked = false
  }

  /** @param after null: no more batches */
  follow(after: number | null): void {
    this.#sent = after
    this.#heartbeat = null
  }

  wantSnapshot(atLeast: number): void {
    this.#closeSnapshot()
    this.#wantedSnapshot = atLeast
    this.openSnapshot()
  }

  /** @throws DecodeError */
  readChunk(offset: number): void {
    if (offset >= (this.#snapshot?.header.bytes ?? 0) || this.#offsets.push(offset) > READS_MAX) {
      throw new DecodeError('a child edge requested a snapshot chunk that it was not offered')
    }
    this.#idleTicks = 0
  }

  /** Sends what the link has room for, until `budget` bytes are used up. @returns the bytes that it has sent */
  pump(budget: number): number {
    let bytes = 0
    if (this.#offsets.length > 0) this.#read(() => this.#sendChunk())
    while (this.#sent !== null && !this.#isBlocked && bytes < budget) {
      const batch = this.#next(this.#sent)
      if (batch === null) break
      bytes += this.#sendBatch(batch)
    }
    return bytes
  }

  /** Call it once a second. */
  tick(): void {
    if (this.#snapshot !== null && ++this.#idleTicks > IDLE_TICKS_MAX) this.#closeSnapshot()
    if (this.#wantedSnapshot === null || this.#isBlocked) return
    this.send({ kind: 'wait' })
    this.openSnapshot()
  }

  /** Offers the snapshot that the child waits for, if the archive has it by now. */
  openSnapshot(): void {
    const wanted = this.#wantedSnapshot
    if (wanted === null || wanted > this.#stream.head()) return
    if (this.#isOpening || this.#isBlocked) return
    const { archive } = this.#stream
    this.#isOpening = true
    archive.snapshot(Math.max(wanted, archive.oldest())).then(
      snapshot => {
        this.#isOpening = false
        if (snapshot === null || this.#wantedSnapshot !== wanted) return snapshot?.close()
        this.#wantedSnapshot = null
        this.#snapshot = snapshot
        this.#idleTicks = 0
        this.send({ kind: 'snapshot', bytes: snapshot.bytes })
      },
      error => this.#fail(error),
    )
  }

  onClose(): void {
    this.#isClosed = true
    this.#sent = null
    this.#wantedSnapshot = null
    this.#closeSnapshot()
  }

  /** Null: nothing is due, or it is being read from the disk. */
  #next(sent: number): SignedBatch | null {
    const stream = this.#stream
    if (sent < stream.head()) {
      const batch = stream.recent(sent)
      if (batch === null) this.#read(() => this.#sendArchived())
      return batch
    }
    const heartbeat = stream.heartbeat()
    if (heartbeat === this.#heartbeat) return null
    this.#heartbeat = heartbeat
    return heartbeat
  }

  #sendBatch({ last, bytes }: SignedBatch): number {
    this.#sent = Math.max(this.#sent ?? 0, last)
    this.send({ kind: 'batch', bytes })
    return bytes.length
  }

  #read(read: () => Promise<number>): void {
    if (this.#isReading || this.#isBlocked || this.#isClosed) return
    this.#isReading = true
    this.#stream.inTurn(read).then(
      () => {
        this.#isReading = false
        this.#onRead()
      },
      error => this.#fail(error),
    )
  }

  async #sendArchived(): Promise<number> {
    const { archive } = this.#stream
    const after = this.#sent
    if (after === null || after >= this.#stream.head()) return 0
    const batches = after < archive.oldest() ? [] : await archive.read(after)
    if (this.#sent !== after) return 0
    if (batches.length === 0) {
      this.#sent = null
      this.send({ kind: 'gap' })
    }
    return batches.reduce((bytes, batch) => bytes + this.#sendBatch(batch), 0)
  }

  async #sendChunk(): Promise<number> {
    const snapshot = this.#snapshot
    const offset = this.#offsets.shift()
    if (snapshot === null || offset === undefined) return 0
    const bytes = await snapshot.read(offset)
    if (snapshot !== this.#snapshot) return 0
    this.send({ kind: 'chunk', bytes })
    if (offset + bytes.length >= snapshot.header.bytes) this.#closeSnapshot()
    return bytes.length
  }

  #closeSnapshot(): void {
    this.#snapshot?.close()
    this.#snapshot = null
    this.#offsets = []
  }

  #fail(error: unknown): void {
    this.#link.close({ code: 'unable', message: `it cannot read its data: ${messageOf(error)}` })
  }
}
