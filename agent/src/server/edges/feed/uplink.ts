/** The child's side of the feed, for as long as it has one parent: it passes messages to the intake, in order, and fetches snapshots. */
import type { Clock } from '../../../lib/os/clock.ts'
import { DecodeError } from '../../../lib/pure/bytes.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { SnapshotHeader } from '../../../raft/types.ts'
import { BLOCK_BYTES } from '../../../store/log/snapshot-file.ts'
import type { CloseReason, TreeHost } from '../links/link-api.ts'
import { READS_MAX } from './child-feed.ts'
import type { FeedSink, SignedBatch, SignedSnapshot, SnapshotShelf } from './feed-api.ts'
import { decodeHandovers, type SignedHandover } from './handovers.ts'
import { type Intake, Rejected, Stuck } from './intake.ts'
import { type Advertisement, type ClockAnswer, type Down, encodeUp, type Up } from './messages.ts'
import type { Offer } from './offer.ts'

/** With more waiting, the link is not read, and the parent stops sending. */
const QUEUE_BYTES_MAX = 256 * 1024
/** Messages handled in a row before requests get their turn. */
const TURN_MESSAGES = 16
/** An edge leaves a parent that asks it to take a second snapshot within this time. */
const GAP_PAUSE_MS = 60_000

export interface UplinkOptions {
  readonly intake: Intake
  readonly sink: FeedSink
  readonly clock: Clock
  /** Runs tasks one at a time, also those of an earlier parent. */
  inOrder(task: () => Promise<void>): Promise<void>
  onBatch(batch: SignedBatch): void
  /** @param isInstalled false: it was fetched for a child */
  onSnapshot(isInstalled: boolean): void
  onClock(answer: ClockAnswer): void
  onAdvert(): void
  /** The uplink takes no more batches until the next `follow`. */
  onStuck(stuck: Stuck): void
  /** @param rejected the parent has sent this, and the edge has left */
  onClose(reason: CloseReason, rejected: Error | null): void
}

export class Uplink {
  readonly host: TreeHost
  readonly handovers: readonly SignedHandover[]
  advert: Advertisement
  /** When the parent last brought this edge nearer to the end of the log, or said that it prepares a snapshot. */
  progressAt: number
  /** Received for the edge's own state. */
  snapshotBytes = 0
  readonly #offer: Offer
  readonly #options: UplinkOptions
  #download: Download | null = null
  /** What the edge asks for: batches, a snapshot at this index or later, or nothing. */
  #wants: 'batches' | number | null = null
  #installedAt = Number.NEGATIVE_INFINITY
  #queuedBytes = 0
  #handled = 0
  #isPaused = false
  #isClosed = false

  constructor(offer: Offer, handovers: readonly Uint8Array[], options: UplinkOptions) {
    this.host = offer.host
    this.advert = offer.advert
    this.handovers = decodeHandovers(handovers)
    this.progressAt = options.clock.now()
    this.#offer = offer
    this.#options = options
    offer.listen({
      onMessage: (message, bytes) => this.#onMessage(message, bytes),
      onClose: reason => this.#end(reason, null),
    })
  }

  get roundTripMs(): number {
    return this.#offer.link.roundTripMs
  }

  send(message: Up): void {
    this.#offer.link.send(encodeUp(message))
  }

  /** Asks for the log after the applied entry. @param snapshotAt first installs a snapshot at this index or later */
  follow(snapshotAt: number | null): void {
    this.#enqueue(0, async () => {
      this.progressAt = this.#options.clock.now()
      if (snapshotAt === null) this.#askForBatches()
      else this.#askForSnapshot(snapshotAt)
    })
  }

  /** Fetches a snapshot for a child, unless one is on its way. */
  fetch(atLeast: number): void {
    if (this.#wants === null) return
    this.#download ??= new Download(atLeast, this.#options.sink.snapshots, up => this.send(up))
  }

  close(reason: CloseReason): void {
    this.#isClosed = true
    this.#offer.link.close(reason)
  }

  #onMessage(message: Down, bytes: number): void {
    if (this.#isClosed) return
    if (message.kind === 'advert') {
      // See `EdgeFeed.#adopt`.
      if (message.advert.path.length > this.advert.path.length) {
        throw new DecodeError('the parent has moved down the tree with its children')
      }
      this.advert = message.advert
      this.#options.onAdvert()
    } else this.#enqueue(bytes, () => this.#handle(message))
  }

  #enqueue(bytes: number, task: () => Promise<void>): void {
    const { inOrder, clock } = this.#options
    this.#queuedBytes += bytes
    this.#pauseIfFull()
    void inOrder(async () => {
      if (!this.#isClosed) await task().catch(error => this.#onError(error))
      this.#queuedBytes -= bytes
      this.#pauseIfFull()
      if (this.#queuedBytes > 0 && ++this.#handled % TURN_MESSAGES === 0) {
        await new Promise<void>(resume => clock.immediate(resume))
      }
    })
  }

  #pauseIfFull(): void {
    const isFull = this.#queuedBytes > QUEUE_BYTES_MAX
    if (isFull === this.#isPaused || this.#isClosed) return
    this.#isPaused = isFull
    if (isFull) this.#offer.link.pause()
    else this.#offer.link.resume()
  }

  async #handle(message: Down): Promise<void> {
    if (message.kind === 'clock') this.#options.onClock(message)
    else if (message.kind === 'batch') await this.#onBatch(message.bytes)
    else if (message.kind !== 'gap') await this.#onDownload(message)
    else if (this.#wants === 'batches') this.#onGap()
  }

  #onGap(): void {
    const { sink, clock } = this.#options
    // This parent keeps too little of the log, or would keep the edge busy with snapshots.
    if (clock.now() - this.#installedAt < GAP_PAUSE_MS) {
      throw new Rejected('a snapshot, but not the entries that follow it')
    }
    this.#askForSnapshot(sink.applied().index + 1)
  }

  async #onBatch(bytes: Uint8Array): Promise<void> {
    const { intake, clock, onBatch } = this.#options
    // It was on its way when the edge got stuck.
    if (this.#wants !== 'batches') return
    const batch = await intake.take(bytes, this.handovers)
    if (batch.last > batch.after) this.progressAt = clock.now()
    onBatch(batch)
  }

  async #onDownload(message: Down): Promise<void> {
    const { intake, clock } = this.#options
    const download = this.#download
    if (download === null) return
    let header: SnapshotHeader | null = null
    if (message.kind === 'chunk') header = await download.onChunk(message.bytes)
    else if (message.kind === 'snapshot') {
      header = await download.onSnapshot(intake.checkSnapshot(message.bytes, this.handovers))
    }
    if (typeof this.#wants === 'number') {
      this.progressAt = clock.now()
      if (message.kind === 'chunk') this.snapshotBytes += message.bytes.length
    }
    if (header !== null) await this.#onDownloaded(header)
  }

  async #onDownloaded(header: SnapshotHeader): Promise<void> {
    const { intake, clock, onSnapshot } = this.#options
    const wanted = this.#wants
    this.#download = null
    if (typeof wanted !== 'number') return onSnapshot(false)
    // It was fetched for a child, before this edge needed one itself.
    if (header.position.index < wanted) return this.#askForSnapshot(wanted)
    await intake.install(header)
    this.progressAt = clock.now()
    this.#installedAt = this.progressAt
    this.#askForBatches()
    onSnapshot(true)
  }

  #askForBatches(): void {
    this.#wants = 'batches'
    this.send({ kind: 'from', index: this.#options.sink.applied().index })
  }

  #askForSnapshot(atLeast: number): void {
    this.#wants = atLeast
    this.fetch(atLeast)
  }

  #onError(error: unknown): void {
    if (error instanceof Rejected || error instanceof DecodeError) {
      const reason = { code: 'rejected', message: `it has sent ${describe(error)}` }
      this.#offer.link.close(reason)
      this.#end(reason, error)
      return
    }
    this.#wants = null
    this.#download = null
    this.send({ kind: 'halt' })
    this.#options.onStuck(error instanceof Stuck ? error : new Stuck('failed', messageOf(error)))
  }

  #end(reason: CloseReason, rejected: Error | null): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#options.onClose(reason, rejected)
  }
}

function describe(error: Error): string {
  return error instanceof Rejected ? error.message : `malformed data (${error.message})`
}

/** Fetches one snapshot from the parent. It goes on where an earlier download of the same file has ended. */
export class Download {
  readonly #atLeast: number
  readonly #shelf: SnapshotShelf
  readonly #send: (message: Up) => void
  #header: SnapshotHeader | null = null
  #received = 0
  #requested = 0

  constructor(atLeast: number, shelf: SnapshotShelf, send: (message: Up) => void) {
    this.#atLeast = atLeast
    this.#shelf = shelf
    this.#send = send
    send({ kind: 'want-snapshot', index: atLeast })
  }

  /** @param snapshot verified @returns as `onChunk` */
  async onSnapshot(snapshot: SignedSnapshot): Promise<SnapshotHeader | null> {
    if (this.#header !== null || snapshot.header.position.index < this.#atLeast) {
      throw new Rejected('a snapshot that this edge did not ask for')
    }
    this.#header = snapshot.header
    this.#received = await stored(this.#shelf.begin(snapshot))
    this.#requested = this.#received
    return this.#goOn(snapshot.header, READS_MAX)
  }

  /** @returns the header once the whole file is on the shelf @throws Rejected | Stuck */
  async onChunk(bytes: Uint8Array): Promise<SnapshotHeader | null> {
    const header = this.#header
    const end = this.#received + bytes.length
    if (header === null || end !== blockEnd(this.#received, header.bytes)) {
      throw new Rejected('a part of a snapshot that this edge did not ask for')
    }
    await stored(this.#shelf.append(bytes))
    this.#received = end
    return this.#goOn(header, 1)
  }

  async #goOn(header: SnapshotHeader, reads: number): Promise<SnapshotHeader | null> {
    for (let left = reads; left > 0 && this.#requested < header.bytes; left--) {
      this.#send({ kind: 'read', index: this.#requested })
      this.#requested = blockEnd(this.#requested, header.bytes)
    }
    if (this.#received < header.bytes) return null
    if (await stored(this.#shelf.finish())) return header
    throw new Rejected('a snapshot whose SHA-256 differs from the one that the voter signed')
  }
}

/** Where the chunk of a snapshot ends that begins at `offset`. */
export function blockEnd(offset: number, fileBytes: number): number {
  return Math.min(fileBytes, (Math.floor(offset / BLOCK_BYTES) + 1) * BLOCK_BYTES)
}

function stored<Result>(write: Promise<Result>): Promise<Result> {
  return write.catch(error => {
    throw new Stuck('failed', `it could not store a snapshot: ${messageOf(error)}`)
  })
}
