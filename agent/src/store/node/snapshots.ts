import type { Effect } from '../../raft/inputs-and-effects.ts'
import type { Message } from '../../raft/messages.ts'
import type { NodeId } from '../../raft/types.ts'
import type { SnapshotsStatus } from '../api/node-api.ts'
import type { SnapshotStore } from '../log/snapshot-store.ts'
import type { ChunkAnswer, SnapshotChunk } from '../peers/transport.ts'
import { Compactor } from './compactor.ts'
import { type NodeMetrics, SnapshotCounters } from './metrics.ts'
import type { CoreHandle, NodeOptions } from './node-options.ts'
import { SnapshotBuilder } from './snapshot-builder.ts'
import { type InstallEffect, SnapshotInstaller } from './snapshot-installer.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import { SnapshotSender } from './snapshot-sender.ts'

/**
 * Keeps the log short, and brings members up to date that need entries which are no longer in it:
 *
 *     leader     Compactor → SnapshotBuilder → SnapshotSender
 *                                                    │ chunks
 *     follower             SnapshotInstaller ← SnapshotReceiver
 *
 * 1. `compactor.ts` makes the state machine durable and removes old entries from the log (rule E5).
 * 2. A follower needs a removed entry: the Raft core returns `send-snapshot`. `snapshot-sender.ts`
 *    takes the newest stored snapshot or has one built, and `snapshot-transfer.ts` sends it in
 *    chunks.
 * 3. `snapshot-receiver.ts` verifies the whole file. Only then does the follower's core see the
 *    leader's message.
 * 4. `snapshot-installer.ts` replaces state machine and log. A crash in between is finished at the
 *    next start (recovery.ts).
 */
export class Snapshots {
  readonly #counters = new SnapshotCounters()
  readonly #store: SnapshotStore
  readonly #core: CoreHandle
  readonly #builder: SnapshotBuilder
  readonly #sender: SnapshotSender
  readonly #receiver: SnapshotReceiver
  readonly #compactor: Compactor
  readonly #installer: SnapshotInstaller

  /** @param onInstalled called when a snapshot has replaced state machine and log */
  constructor(
    options: NodeOptions<never, unknown>,
    core: CoreHandle,
    onInstalled: (install: InstallEffect) => void,
  ) {
    const { log, machine, snapshots, transport, clock, logger, reach = () => {} } = options
    const counters = this.#counters
    const { state, post } = core
    const { store } = snapshots
    const common = { machine, store, clock, reach, counters, logger }
    this.#store = store
    this.#core = core
    this.#builder = new SnapshotBuilder(common)
    const self = options.identity.nodeId
    this.#sender = new SnapshotSender({
      ...common,
      self,
      builder: this.#builder,
      transport,
      state,
      post,
    })
    this.#receiver = new SnapshotReceiver({ ...common, state })
    this.#compactor = new Compactor({
      log,
      machine,
      store,
      builder: this.#builder,
      transport,
      settings: snapshots,
      logger,
      reach,
      core,
      lowestSentSnapshot: () => this.#sender.neededAfter(),
    })
    this.#installer = new SnapshotInstaller({
      log,
      machine,
      store,
      reach,
      file: header => this.#receiver.receivedFile(header),
      idle: () => this.#compactor.drained(),
      onInstalled: async install => {
        await this.#receiver.installed()
        onInstalled(install)
      },
      onError: core.fail,
    })
  }

  status(): SnapshotsStatus {
    return {
      stored: this.#store.newest()?.header.position.index ?? null,
      sending: this.#sender.lowestPosition(),
      installing: this.#installer.isInstalling,
    }
  }

  metrics(): NodeMetrics['snapshots'] {
    const { built, sent, received, failed, bytesSent, bytesReceived } = this.#counters
    const { installs } = this.#installer
    return { built, sent, received, failed, bytesSent, bytesReceived, installs }
  }

  /** Number of log compactions since the start. */
  get compactions(): number {
    return this.#compactor.compactions
  }

  /** A quarantined node sends no snapshots, since its state machine is wrong. */
  send({ to, atLeast }: Extract<Effect, { kind: 'send-snapshot' }>): void {
    const { quarantined } = this.#core.state()
    if (quarantined) this.#core.post({ kind: 'snapshot-sent', to, ok: false })
    else this.#sender.send(to, atLeast)
  }

  /** Stores a snapshot of the present state, or waits for the one that is being built. */
  build(): Promise<unknown> {
    return this.#builder.build()
  }

  install(install: InstallEffect): void {
    this.#installer.begin(install)
  }

  onChunk(from: NodeId, chunk: SnapshotChunk): Promise<ChunkAnswer> {
    return this.#receiver.onChunk(from, chunk)
  }

  /**
   * Whether the core may see a message now. An `install-snapshot` has to wait until its file is
   * received; the leader will send the message again.
   */
  isDeliverable(message: Message): boolean {
    return (
      message.kind !== 'install-snapshot' || this.#receiver.receivedFile(message.header) !== null
    )
  }

  /** @param bytes size of the commands that were applied */
  onApplied(bytes: number): void {
    this.#compactor.onApplied(bytes)
  }

  /** Call it regularly. @param now monotonic ms */
  tick(now: number): void {
    this.#compactor.tick(now)
  }

  /** Aborts transfers, and waits for a compaction or an installation. */
  async stop(): Promise<void> {
    this.#receiver.stop()
    await this.#sender.stop()
    await this.#compactor.drained()
    await this.#installer.drained()
    await this.#store.close()
  }
}
