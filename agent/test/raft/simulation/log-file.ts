import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
} from '../../../src/raft/types.ts'
import {
  encodeFrame,
  FRAME_HEADER_BYTES,
  type FrameSummary,
  frameSalt,
  SEGMENT_HEAD_BYTES,
} from '../../../src/store/log/log-format.ts'
import {
  batchFrame,
  compactionFrame,
  installEndFrame,
  installStartFrame,
  LogMetadata,
} from '../../../src/store/log/log-metadata.ts'
import type { LogBatch } from '../../../src/store/log/log-store.ts'
import { decodeEntryRange, scanSegment } from '../../../src/store/log/segment.ts'
import { DurableImage } from '../durable-image.ts'
import type { Chance } from './chance.ts'

/** No simulated node reads the disk of another one, so they share an owner. */
const SALT = frameSalt({ clusterId: 'simulation', nodeId: asNodeId('a'), incarnation: 'a0' })
const BYTES_AT_FIRST = 4096

/** A record does not match its checksum: the node has to stop (C5, C8). */
export class Damage extends Error {
  override readonly name = 'Damage'
}

interface Place {
  readonly at: number
  readonly end: number
}

/**
 * The log of a simulated node as bytes. The real code encodes them, finds damage and reads them back;
 * only the file system is missing. The log is one segment, since agent/test/store/log tests the others.
 */
export class LogFile {
  #bytes = new Uint8Array(BYTES_AT_FIRST)
  /** end of the last complete frame */
  #end = SEGMENT_HEAD_BYTES
  /** end of an interrupted write; otherwise equal to `#end` */
  #tornEnd = SEGMENT_HEAD_BYTES
  #sequence = 1
  readonly #metadata = new LogMetadata()
  /** the frame of each entry, by index */
  readonly #places: Place[] = []
  #replay = new Replay()

  append(batch: LogBatch): void {
    const place = this.#write(batchFrame(batch), batch.entries)
    for (const { index } of batch.entries) this.#places[index] = place
  }

  compact(base: LogPosition): void {
    const frame = compactionFrame(this.#metadata, base)
    if (frame !== null) this.#write(frame, [])
  }

  /** Makes the log begin after a snapshot. */
  reset(header: SnapshotHeader): void {
    const begin = installStartFrame(this.#metadata, header)
    if (begin !== null) this.#write(begin, [])
    this.#write(installEndFrame(this.#metadata, header), [])
  }

  /**
   * Writes a batch without some of its bytes, as a power loss may do. If these are zeros, the write is
   * complete.
   */
  tear(batch: LogBatch, chance: Chance): 'torn' | 'complete' {
    const stamp = { sequence: this.#sequence, salt: SALT }
    const frame = encodeFrame(batchFrame(batch), batch.entries, stamp)
    const from = chance.within(0, frame.length - 1)
    const to = chance.happens(0.5) ? frame.length : chance.within(from + 1, frame.length)
    if (frame.subarray(from, to).every(byte => byte === 0)) {
      this.append(batch)
      return 'complete'
    }
    frame.fill(0, from, to)
    this.#put(frame)
    this.#tornEnd = this.#end + frame.length
    return 'torn'
  }

  /**
   * Changes a byte in the frame of an entry. Not in the last frame: there, damage looks like an
   * interrupted write (C4).
   */
  flip(index: LogIndex, chance: Chance): boolean {
    const place = this.#places[index]
    if (place === undefined || place.end === this.#end) return false
    // A copy, because entries that were read before are views of these bytes.
    this.#bytes = this.#bytes.slice()
    const at = chance.within(place.at, place.end - 1)
    this.#bytes[at] = (this.#bytes[at] as number) ^ chance.within(1, 255)
    this.#replay = new Replay()
    return true
  }

  /**
   * What a node finds at its start. Frames that an earlier start has read are not read again, unless a
   * byte was changed.
   * @throws Damage
   */
  open(): { readonly image: DurableImage; readonly wasTorn: boolean } {
    const replay = this.#replay
    const skipped = replay.end - SEGMENT_HEAD_BYTES
    const bytes = this.#bytes.subarray(skipped, this.#tornEnd + FRAME_HEADER_BYTES)
    const first = { sequence: replay.sequence, salt: SALT }
    const result = scanSegment(bytes, first, (summary, at, end) =>
      replay.add(summary, bytes.subarray(at, end)),
    )
    if (result.kind === 'damaged') throw new Damage(result.why)
    this.#cut()
    return { image: replay.image.copy(), wasTorn: result.kind === 'torn' }
  }

  /** @throws DecodeError if a checksum does not match */
  read(from: LogIndex, upTo: LogIndex): readonly Entry[] {
    const entries: Entry[] = []
    for (let index = from; index <= upTo; index = asLogIndex(index + 1)) {
      const place = this.#places[index] as Place
      const first = index
      while (index < upTo && this.#places[index + 1] === place) index = asLogIndex(index + 1)
      const bytes = this.#bytes.subarray(place.at, place.end)
      entries.push(...decodeEntryRange(bytes, SALT, { from: first, upTo: index }))
    }
    return entries
  }

  #write(summary: FrameSummary, entries: readonly Entry[]): Place {
    this.#metadata.checkFrame(summary)
    this.#cut()
    const frame = encodeFrame(summary, entries, { sequence: this.#sequence, salt: SALT })
    this.#put(frame)
    const place = { at: this.#end, end: this.#end + frame.length }
    this.#metadata.addFrame(summary, { segment: 1, ...place })
    this.#sequence++
    this.#end = place.end
    this.#tornEnd = place.end
    return place
  }

  /** Removes what an interrupted write has left. */
  #cut(): void {
    this.#bytes.fill(0, this.#end, this.#tornEnd)
    this.#tornEnd = this.#end
  }

  #put(frame: Uint8Array): void {
    const end = this.#end + frame.length + FRAME_HEADER_BYTES
    if (end > this.#bytes.length) {
      const grown = new Uint8Array(2 * end)
      grown.set(this.#bytes)
      this.#bytes = grown
    }
    this.#bytes.set(frame, this.#end)
  }
}

/** Carries out the frames that a start has read. */
class Replay {
  readonly image = new DurableImage({ term: asTerm(0), vote: null, commit: asLogIndex(0) }, [])
  end = SEGMENT_HEAD_BYTES
  sequence = 1

  add(summary: FrameSummary, frame: Uint8Array): void {
    const { kind, hardState, truncateFrom, first, count, base } = summary
    this.end += frame.length
    this.sequence++
    if (kind === 'compacted' && base !== null) this.image.compact(base)
    if (kind === 'reset' && base !== null) this.image.reset(base)
    if (kind !== 'batch') return
    const range = { from: first, upTo: asLogIndex(first + Math.max(count, 1) - 1) }
    const entries = count === 0 ? [] : decodeEntryRange(frame, SALT, range)
    this.image.write({ sync: true, hardState, truncateFrom, entries })
  }
}
