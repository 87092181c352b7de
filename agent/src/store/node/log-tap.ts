/** Lets a voter feed edges (`edges/feed/`): it reads what this node has applied, and keeps no entry from being compacted. */

import type { Cancel } from '../../lib/os/clock.ts'
import type { State } from '../../raft/state.ts'
import { asLogIndex, type Entry, type LogPosition, type SnapshotHeader } from '../../raft/types.ts'
import type { Applied } from '../../sdk/engine/state-machine.ts'
import type { NodeStatus } from '../api/node-api.ts'
import { LogCompacted, termAt } from '../log/log-store.ts'
import { SnapshotDamage } from '../log/snapshot-store.ts'
import type { NodeOptions } from './node-options.ts'

/** It stays readable until `close`, even if the node deletes it. */
interface SnapshotFile {
  readonly header: SnapshotHeader
  /** To the end of the block. */
  read(offset: number): Promise<Uint8Array>
  close(): void
}

export interface LogTap {
  status(): Pick<
    NodeStatus,
    'engine' | 'isInConflict' | 'role' | 'leader' | 'stalenessMs' | 'links'
  >
  /** Null while the state machine is being replaced, is quarantined or conflicts with the leader's, and after the stop. */
  applied(): Applied | null
  /** The listener runs in the applier: it may only set a timer. */
  onApplied(listener: () => void): Cancel
  /** The last entry that the log no longer has. */
  compacted(): number
  /** The entries that follow `after`, as this node has applied them: at least one. Null: they were compacted. */
  read(
    after: number,
    upTo: number,
    bytesMax: number,
  ): Promise<{ readonly after: LogPosition; readonly entries: readonly Entry[] } | null>
  hasSnapshot(atLeast: number): boolean
  buildSnapshot(): Promise<unknown>
  /** Null unless `hasSnapshot`. */
  openSnapshot(atLeast: number): Promise<SnapshotFile | null>
}

interface Parts extends Pick<LogTap, 'status' | 'onApplied' | 'buildSnapshot'> {
  /** Null after the stop. */
  state(): Readonly<State> | null
  /** Stops the node. */
  fail(error: unknown): void
}

export function logTap(options: NodeOptions<never, unknown>, parts: Parts): LogTap {
  const { log, machine, snapshots, skippedEntries = [] } = options
  const { state, fail, ...passed } = parts
  const { store } = snapshots
  const hasSnapshot = (atLeast: number) => (store.newest()?.header.position.index ?? -1) >= atLeast
  // A state machine takes a skipped command for a no-op, so an edge needs no setting to skip it too.
  const asApplied = (entry: Entry): Entry =>
    entry.kind === 'command' && skippedEntries.includes(entry.index)
      ? { ...entry, kind: 'no-op', payload: new Uint8Array(0) }
      : entry
  return {
    ...passed,
    hasSnapshot,
    compacted: () => log.state().base.index,
    applied() {
      const now = state()
      const isWhole = now?.install === null && !now.needsSnapshot && !now.quarantined
      if (!isWhole) return null
      const { engine, isInConflict } = passed.status()
      return engine?.withheld || isInConflict ? null : machine.applied()
    },
    async read(after, upTo, bytesMax) {
      const index = asLogIndex(after)
      const term = state() === null ? null : termAt(log.state(), index)
      if (term === null) return null
      try {
        const entries = await log.read(asLogIndex(after + 1), asLogIndex(upTo), bytesMax)
        return { after: { index, term }, entries: entries.map(asApplied) }
      } catch (error) {
        if (error instanceof LogCompacted) return null
        fail(error)
        throw error
      }
    },
    async openSnapshot(atLeast) {
      const stored = store.newest()
      if (stored === null || !hasSnapshot(atLeast)) return null
      const dropIfDamaged = async (error: unknown): Promise<never> => {
        if (error instanceof SnapshotDamage) await store.drop(stored)
        throw error
      }
      const file = await store.read(stored).catch(dropIfDamaged)
      return {
        header: stored.header,
        read: offset => file.read(offset).catch(dropIfDamaged),
        close: () => void file.close().catch(() => {}),
      }
    },
  }
}
