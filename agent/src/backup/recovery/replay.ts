/**
 * Runs an engine in a temporary directory, and feeds it a full backup and then the log
 * entries after it. A restore uses this to rebuild the data as of a chosen time; `sources.ts`
 * supplies the backup and the entries.
 */
import { mkdir, rm } from 'node:fs/promises'
import { assert } from '../../lib/pure/assert.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Configuration } from '../../raft/configuration.ts'
import { asLogIndex, asNodeId, type Entry } from '../../raft/types.ts'
import type { BackupInfo } from '../../sdk/engine/state-machine.ts'
import { type ConfiguredEngine, createStateMachine } from '../../store/engines/registry.ts'
import { batchEnd, committed } from '../../store/node/applier.ts'
import { adoptBackup, type CopyToAdopt } from '../restore.ts'

/** An engine must be opened for some cluster and node. These names are placeholders. */
const IDENTITY = { clusterId: 'replay', nodeId: asNodeId('replay'), incarnation: 'replay' }

export class Replay {
  /** The name of the cluster that has made the backup. */
  readonly cluster: string
  /** The engine (`configured.stateMachine`), together with its kind. */
  readonly configured: ConfiguredEngine

  private constructor(configured: ConfiguredEngine, cluster: string) {
    this.configured = configured
    this.cluster = cluster
  }

  /**
   * Creates an engine that holds the data of a full backup.
   * @param name the engine's name, as in the setting `machine`
   * @param directory the working directory, which is emptied first
   * @throws RestoreError if the backup is damaged
   */
  static async open(name: string, directory: string, backup: CopyToAdopt): Promise<Replay> {
    await rm(directory, { recursive: true, force: true })
    await mkdir(directory)
    const configured = await createStateMachine(name, { directory })
    const machine = configured.stateMachine
    await machine.open(IDENTITY)
    try {
      // `adoptBackup` rewrites the copy of the backup so that it belongs to this engine. The
      // copy keeps its log position and members, so that the old log can be applied to it.
      let cluster: string | undefined
      await adoptBackup(machine, backup, ({ clusterId, applied, configuration }: BackupInfo) => {
        cluster = clusterId
        const position = { index: applied.index, term: applied.term }
        return { position, configuration: configuration ?? new Uint8Array(0) }
      })
      await machine.restore(backup.copy)
      assert(cluster !== undefined, 'the engine has read which cluster the backup is from')
      return new Replay(configured, cluster)
    } catch (error) {
      await machine.close()
      throw error
    }
  }

  /** The index of the last entry that has been applied. */
  get index(): number {
    return this.configured.stateMachine.applied().index
  }

  /** The members and the ledger of the old cluster. */
  get configuration(): Configuration {
    return decodeConfiguration(this.configured.stateMachine.applied().configuration)
  }

  async apply(entries: readonly Entry[]): Promise<void> {
    const machine = this.configured.stateMachine
    for (let start = 0; start < entries.length;) {
      // As on a node: the result of a command can depend on the feature level before it.
      const batch = entries.slice(start, batchEnd(entries, start))
      start += batch.length
      const membershipChange = batch.findLast(({ kind }) => kind === 'configuration')
      await machine.apply(
        // `committed` converts a log entry into the form that an engine applies.
        batch.map(committed),
        membershipChange?.payload ?? machine.applied().configuration,
      )
      if (machine.checkpointDue?.()) await machine.checkpoint()
    }
  }

  /** Applies a command that is not from the log, as the next entry. The log's time stays as it is. */
  async execute(command: Uint8Array): Promise<void> {
    const machine = this.configured.stateMachine
    const { index, term, configuration } = machine.applied()
    const position = { index: asLogIndex(index + 1), term }
    await machine.apply([{ position, command, timeMs: 0, idempotency: null }], configuration)
  }

  /** Writes the current data to a file in the format of `raft-nginx backup FILE`. */
  async writeTo(file: string): Promise<void> {
    const view = await this.configured.stateMachine.snapshot()
    try {
      await view.writeTo(file)
    } finally {
      view.release()
    }
  }

  async close(): Promise<void> {
    await this.configured.stateMachine.close()
  }
}
