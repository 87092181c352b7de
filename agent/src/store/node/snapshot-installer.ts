import { assert } from '../../lib/pure/assert.ts'
import type { Effect } from '../../raft/inputs-and-effects.ts'
import type { SnapshotHeader } from '../../raft/types.ts'
import { rejectRollback, type StateMachine } from '../../sdk/engine/state-machine.ts'
import type { LogStore } from '../log/log-store.ts'
import type { SnapshotStore, StoredSnapshot } from '../log/snapshot-store.ts'
import type { FaultPointHook } from './fault-points.ts'

export type InstallEffect = Extract<Effect, { kind: 'install-snapshot' }>

export interface InstallerOptions {
  readonly log: LogStore
  readonly machine: StateMachine<never, unknown>
  readonly store: SnapshotStore
  /** Path of the verified snapshot file; null: missing. */
  readonly file: (header: SnapshotHeader) => string | null
  /** Resolves when nothing else uses log or state machine. */
  readonly idle: () => Promise<void>
  readonly reach: FaultPointHook
  readonly onInstalled: (install: InstallEffect) => Promise<void>
  readonly onError: (error: unknown) => void
}

/**
 * Replaces state machine and log by a received snapshot, in four durable steps: record the begin in
 * the log, replace the state machine, record the end in the log, answer the leader. After a crash
 * before the first step the node has its old state; after a later crash the next start finishes the
 * installation (`decideRecovery`).
 */
export class SnapshotInstaller {
  readonly #options: InstallerOptions
  #running: Promise<void> | null = null
  #installs = 0

  constructor(options: InstallerOptions) {
    this.#options = options
  }

  get isInstalling(): boolean {
    return this.#running !== null
  }

  /** Number of installed snapshots since the start. */
  get installs(): number {
    return this.#installs
  }

  /** The Raft core begins an installation only when no write and no apply is running, and one at a time. */
  begin(install: InstallEffect): void {
    this.#running = this.#install(install).then(
      () => {
        this.#running = null
      },
      // `#running` stays set: the next start finishes a failed installation.
      error => this.#options.onError(error),
    )
  }

  /** Waits for the running installation. */
  async drained(): Promise<void> {
    await this.#running
  }

  async #install(install: InstallEffect): Promise<void> {
    const { log, machine, store, idle, reach } = this.#options
    const { header } = install
    await idle()
    const file = this.#options.file(header)
    assert(file !== null, 'the file of a snapshot is there when its installation begins')
    reach('install:before')
    await log.beginInstall(header)
    reach('install:marked')
    await restoreReceived({ machine, store }, header, file)
    reach('install:restored')
    await log.finishInstall(header)
    reach('install:reset')
    this.#installs++
    await this.#options.onInstalled(install)
  }
}

interface Restored {
  readonly machine: StateMachine<never, unknown>
  readonly store: SnapshotStore
}

/**
 * Loads a received snapshot into the state machine. For a state machine in memory the snapshot is
 * stored first, since each start begins with it.
 * @throws Divergence if the state machine already is ahead of the snapshot
 */
export async function restoreReceived(
  { machine, store }: Restored,
  header: SnapshotHeader,
  file: string,
): Promise<void> {
  rejectRollback(machine.applied(), header.position)
  if (machine.storage === 'memory')
    await restoreStored({ machine, store }, await store.adopt(header))
  else await restoreFile(machine, header, file)
}

/**
 * Loads a stored snapshot. @throws Divergence | SnapshotDamage | the state machine's error if it
 * cannot read the file
 */
export async function restoreStored(
  { machine, store }: Restored,
  stored: StoredSnapshot,
): Promise<void> {
  rejectRollback(machine.applied(), stored.header.position)
  const copy = await store.copyForRestore(stored)
  try {
    await machine.inspect(copy)
    await restoreFile(machine, stored.header, copy)
  } finally {
    await store.dropRestoreCopy()
  }
}

async function restoreFile(
  machine: StateMachine<never, unknown>,
  { position }: SnapshotHeader,
  file: string,
): Promise<void> {
  const { index, term } = await machine.restore(file)
  const same = index === position.index && term === position.term
  assert(same, 'a restored state machine ends at the position of its snapshot')
}
