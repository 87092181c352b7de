import { DecodeError } from '../../../src/lib/pure/bytes.ts'
import type { Persist } from '../../../src/raft/inputs-and-effects.ts'
import {
  asLogIndex,
  asTerm,
  type Entry,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
} from '../../../src/raft/types.ts'
import type { LogBatch } from '../../../src/store/log/log-store.ts'
import { mergePersists } from '../../../src/store/node/log-writer.ts'
import { DurableImage } from '../durable-image.ts'
import { Chance } from './chance.ts'
import { ELECTION_TICKS, type FaultMix } from './fault-mix.ts'
import { Damage, LogFile } from './log-file.ts'
import type { Scheduler } from './scheduler.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

interface Parts {
  readonly mix: FaultMix['disk']
  readonly chance: Chance
  /** separate from `chance`, so that damage does not shift the duration of writes */
  readonly damage: Chance
  readonly seed: number
  readonly scheduler: Scheduler
  readonly faults: Tally
  readonly reached: Tally
  /** The writes are durable, and nothing else knows it yet. */
  readonly completed: (writes: readonly Persist[]) => void
  /** A write or fsync failed: the node has to stop (C6). */
  readonly failed: () => void
}

/** factor for writes on a slow disk */
const SLOWER = 50

/** One write is under way at a time. Writes issued meanwhile are merged into the next one. */
export class SimulatedDisk {
  /** what the log file contains */
  image = new DurableImage({ term: asTerm(0), vote: null, commit: asLogIndex(0) }, [])
  /** a byte of the log file was changed */
  rotten = false
  readonly #file = new LogFile()
  readonly #parts: Parts
  /** decides which bytes are damaged */
  readonly #bytes: Chance
  #outstanding: readonly Persist[] = []
  #waiting: Persist[] = []
  /** number of the write under way; the completion of an older one is ignored */
  #number = 0
  /** duration of every write once the faults have ended; null before */
  #calmTicks: number | null = null
  #slowUntil = 0

  constructor(parts: Parts) {
    this.#parts = parts
    this.#bytes = new Chance(parts.seed, 'bytes')
  }

  persist(write: Persist): void {
    this.#waiting.push(write)
    if (this.#outstanding.length === 0) this.#start()
  }

  /**
   * Reads the log file, as a node does at its start. A torn last record is cut off: it was never
   * acknowledged.
   * @throws Damage if another record is damaged
   */
  open(): void {
    const { image, wasTorn } = this.#read(() => this.#file.open())
    must(!this.rotten, 'Disk: a changed byte is found at the start')
    if (wasTorn) this.#parts.reached.add('torn record cut')
    this.image = image
  }

  /**
   * Reads at least one entry, then more up to `bytesMax`.
   * @throws Damage
   */
  read(from: LogIndex, upTo: LogIndex, bytesMax?: number): readonly Entry[] {
    const last = this.image.slice(from, upTo, bytesMax).at(-1)
    return last === undefined ? [] : this.#read(() => this.#file.read(from, last.index))
  }

  compact(base: LogPosition): void {
    this.#file.compact(base)
    this.image.compact(base)
  }

  /** Makes the log begin after a snapshot. */
  reset(header: SnapshotHeader): void {
    this.#file.reset(header)
    this.image.reset(header.position)
  }

  /** Fills an empty disk with a copy of another one. */
  load({ hardState, base, entries }: DurableImage): void {
    const write = { sync: true, hardState, truncateFrom: null, entries }
    if (base.index > 0) {
      const start = { ...write, hardState: { ...hardState, commit: asLogIndex(0) }, entries: [] }
      this.#file.append({ ...start, floor: asLogIndex(0) })
      const file = { configuration: new Uint8Array(), id: 'copy', bytes: 0, sha256: '0'.repeat(64) }
      this.reset({ ...file, position: base })
    }
    const commit = asLogIndex(Math.max(hardState.commit, base.index))
    this.#file.append({ ...write, hardState: { ...hardState, commit }, floor: base.index })
    this.open()
  }

  /** Loses the last writes that are not complete. The first lost record may be torn. */
  crash(): void {
    const { chance, damage, faults } = this.#parts
    const open = [...this.#outstanding, ...this.#waiting]
    this.#outstanding = []
    this.#waiting = []
    this.#number++
    if (open.length === 0) return
    const kept = chance.within(0, open.length)
    this.#store(open.slice(0, kept))
    faults.add(kept < open.length ? 'crash lost writes' : 'crash kept unfinished writes')
    const torn = open[kept]
    if (torn === undefined || !damage.happens(0.5) || !torn.sync) return
    if (this.#file.tear(this.#batchOf([torn]), this.#bytes) === 'complete') this.image.write(torn)
    else faults.add('crash tore a record')
  }

  /** Changes a byte of one of the last committed entries. False if there is none. */
  rot(): boolean {
    const { commit } = this.image.hardState
    const first = Math.max(this.image.base.index + 1, commit - 5)
    if (commit < first) return false
    const index = asLogIndex(this.#parts.damage.within(first, commit))
    this.rotten ||= this.#file.flip(index, this.#bytes)
    return this.rotten
  }

  /** Makes every write much slower for so many ticks. */
  slowDown(ticks: number): void {
    this.#slowUntil = this.#parts.scheduler.now + ticks
  }

  /** From now on each sync takes so many ticks, including the one under way, and none fails. */
  calm(ticks = 1): void {
    this.#calmTicks = ticks
    if (this.#outstanding.length > 0) this.#finishLater(this.#ticks())
  }

  #start(): void {
    this.#outstanding = this.#waiting
    this.#waiting = []
    this.#finishLater(this.#ticks())
  }

  #finishLater(ticks: number): void {
    const number = ++this.#number
    this.#parts.scheduler.after(ticks, () => {
      if (number === this.#number) this.#finish()
    })
  }

  #finish(): void {
    const { mix, damage, failed, completed } = this.#parts
    if (this.#calmTicks === null && damage.happens(mix.error)) {
      failed()
      return
    }
    const writes = this.#outstanding
    this.#outstanding = []
    this.#store(writes)
    // The next write starts before the completion is reported, as may happen on a real disk.
    if (this.#waiting.length > 0) this.#start()
    completed(writes)
  }

  /** Group commit: one frame for all writes, as in the real node. */
  #store(writes: readonly Persist[]): void {
    const synced = writes.filter(({ sync }) => sync)
    if (synced.length > 0) this.#file.append(this.#batchOf(synced))
    for (const write of synced) this.image.write(write)
  }

  #batchOf(writes: readonly Persist[]): LogBatch {
    return mergePersists(writes, this.image.hardState.commit)
  }

  /** Only a changed byte is damage: whatever a crash leaves can be read. */
  #read<Result>(read: () => Result): Result {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof Damage || error instanceof DecodeError)) throw error
      must(this.rotten, `Disk: a log without a changed byte can be read: ${error.message}`)
      throw new Damage(error.message)
    }
  }

  #ticks(): number {
    const { mix, chance, faults, scheduler } = this.#parts
    if (this.#calmTicks !== null)
      return this.#outstanding.some(({ sync }) => sync) ? this.#calmTicks : 1
    const slower = scheduler.now < this.#slowUntil ? SLOWER : 1
    if (!chance.happens(mix.stuck)) return chance.within(0, mix.ticksMax) * slower
    faults.add('write stuck')
    return chance.within(2 * ELECTION_TICKS, 8 * ELECTION_TICKS)
  }
}
