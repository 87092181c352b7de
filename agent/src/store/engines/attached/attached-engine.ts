/** What the node knows about the engine that the setting `machine` names. See `node/engine-guard.ts`. */
import type { Logger } from '../../../lib/pure/logger.ts'

export interface AttachedEngine {
  /** Changes with the engine's file, and with each file that it imports while it loads. */
  readonly digest: string
  /** Where the node notes which code has computed its state. */
  openRecord(logger: Logger): CodeRecordStore
  /** For errors that any client can cause, as often as it likes. */
  openErrorLog(logger: Logger): (error: unknown, message: string) => void
  /** Null for an engine with files of its own. */
  readonly memory: MemoryState | null
}

/** The state of a MemoryMachine. */
export interface MemoryState {
  /** Call it before `open`. From then on, a failed `restore` sets `restoreError`, and is not thrown. */
  supervise(supervisor: Supervisor): void
  /** SHA-256 of a snapshot. Null if `snapshot` fails. */
  hash(): Promise<Uint8Array | null>
  /** How long the last call of `snapshot` has blocked the agent. */
  readonly snapshotMs: number
  /** Why the last call of `snapshot` has failed; null if it has not. */
  readonly snapshotError: string | null
  /** Why `restore` has failed. The state is unusable then, and only the position advances. */
  readonly restoreError: string | null
  /** Whether the file holds all applied entries. */
  readonly isStored: boolean
}

export interface Supervisor {
  /** While it is false, the file keeps its state. */
  mayStore(): boolean
  /** @param isUnchanged `snapshot` returns the bytes that `restore` got */
  onRestored(isUnchanged: boolean): void
  onError(method: 'apply' | 'snapshot' | 'restore', error: unknown): void
}

export interface CodeRecord {
  /** `AttachedEngine.digest`. Empty while a changed engine awaits its comparison. */
  readonly digest: string
  /** See `EngineState`. */
  readonly hasNewFormat: boolean
  /** This code has run here under a release that did not compare states. */
  readonly isInherited: boolean
  /** This code does not always write one state as the same bytes. */
  readonly isUnstable: boolean
  /** The agent has stored all applied entries at its stop. */
  readonly isClosed: boolean
}

export interface CodeRecordStore {
  read(): Promise<CodeRecord | null>
  /** Writes in the order of the calls. Never rejects. */
  write(record: CodeRecord): Promise<void>
  drained(): Promise<void>
}
