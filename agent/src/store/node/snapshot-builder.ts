import type { Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { LogIndex } from '../../raft/types.ts'
import type { SnapshotView } from '../../sdk/engine/state-machine.ts'
import type { SnapshotStore, StoredSnapshot } from '../log/snapshot-store.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { SnapshotCounters } from './metrics.ts'

/** How often the free disk space is checked while a snapshot is written. */
const SPACE_CHECK_MS = 500

export interface BuilderOptions {
  readonly machine: { snapshot(): SnapshotView | Promise<SnapshotView> }
  readonly store: SnapshotStore
  readonly clock: Clock
  readonly logger: Logger
  readonly counters: SnapshotCounters
  readonly reach: FaultPointHook
}

/** Builds snapshots of this node's state machine, one at a time, while it goes on applying entries. */
export class SnapshotBuilder {
  readonly #options: BuilderOptions
  readonly #abort = new AbortController()
  #current: Promise<StoredSnapshot> | null = null
  #position: LogIndex | null = null

  constructor(options: BuilderOptions) {
    this.#options = options
  }

  /** Position of the snapshot being built, whose receiver will need the log after it; null: none. */
  buildingPosition(): LogIndex | null {
    return this.#position
  }

  /**
   * Builds a snapshot of the present state. A call during a build returns the running one, which
   * may be of an older state. Rejects if the disk is nearly full or fails, and after `stop`.
   */
  build(): Promise<StoredSnapshot> {
    this.#current ??= this.#build().finally(() => {
      this.#current = null
      this.#position = null
    })
    return this.#current
  }

  /** Aborts the running build. */
  async stop(): Promise<void> {
    this.#abort.abort(new Error('the node is stopping'))
    await Promise.allSettled([this.#current])
  }

  async #build(): Promise<StoredSnapshot> {
    const { machine, counters, logger, clock, reach } = this.#options
    const began = clock.now()
    this.#abort.signal.throwIfAborted()
    try {
      const view = await machine.snapshot()
      this.#position = view.applied.index
      reach('snapshot:begun')
      const stored = await this.#store(view)
      counters.built++
      reach('snapshot:stored')
      const { position, bytes } = stored.header
      logger.info({ position, bytes, ms: Math.round(clock.now() - began) }, 'snapshot built')
      return stored
    } catch (error) {
      counters.failed++
      throw error
    }
  }

  async #store(view: SnapshotView): Promise<StoredSnapshot> {
    const { store, reach } = this.#options
    const { signal } = this.#abort
    const release = () => view.release()
    signal.addEventListener('abort', release)
    const watch = this.#watchDiskSpace(release)
    try {
      const writeTo = async (file: string) => {
        await view.writeTo(file)
        signal.throwIfAborted()
        reach('snapshot:written')
      }
      return await store.build({ applied: view.applied, writeTo }, signal)
    } catch (cause) {
      throw watch.full ? new Error('not enough free disk space for a snapshot', { cause }) : cause
    } finally {
      watch.cancel()
      signal.removeEventListener('abort', release)
      view.release()
    }
  }

  /** Aborts the build when the disk is nearly full: the last free space is reserved for the log. */
  #watchDiskSpace(giveUp: () => void): { full: boolean; readonly cancel: () => void } {
    const { store, clock, logger } = this.#options
    const onFailure = (error: unknown) =>
      logger.warn(
        { err: error },
        'cannot check the disk space while writing a snapshot; the snapshot continues, and could fill the disk',
      )
    const check = async () => {
      if (await store.hasFreeSpace()) return
      watch.full = true
      giveUp()
    }
    const watch = {
      full: false,
      cancel: clock.every(SPACE_CHECK_MS, () => void check().catch(onFailure)),
    }
    return watch
  }
}
