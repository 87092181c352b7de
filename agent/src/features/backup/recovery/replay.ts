/**
 * Runs a state machine in a temporary directory, and feeds it a backup and then the log entries
 * after it.
 */
import { mkdir, rm } from 'node:fs/promises'
import { assert } from '../../../lib/assert.ts'
import { type ConfiguredMachine, createStateMachine } from '../../../machine/registry.ts'
import type { BackupInfo } from '../../../machine/state-machine.ts'
import { committed } from '../../../node/applier.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import type { Configuration } from '../../../raft/configuration.ts'
import { asNodeId, type Entry } from '../../../raft/types.ts'
import { adopt, type BackupCopy } from '../restore.ts'

const IDENTITY = { clusterId: 'replay', nodeId: asNodeId('replay'), incarnation: 'replay' }
const BATCH_ENTRIES = 1024

export class Replay {
  /** The name of the cluster that has made the backup. */
  readonly cluster: string
  readonly configured: ConfiguredMachine

  private constructor(configured: ConfiguredMachine, cluster: string) {
    this.configured = configured
    this.cluster = cluster
  }

  /**
   * @param name the setting `machine`
   * @param directory the working directory, which is emptied first
   * @throws RestoreError if the backup is damaged
   */
  static async open(name: string, directory: string, backup: BackupCopy): Promise<Replay> {
    await rm(directory, { recursive: true, force: true })
    await mkdir(directory)
    const configured = await createStateMachine(name, { directory })
    const { machine } = configured
    await machine.open(IDENTITY)
    try {
      let cluster: string | undefined
      await adopt(machine, backup, ({ clusterId, applied, configuration }: BackupInfo) => {
        cluster = clusterId
        const position = { index: applied.index, term: applied.term }
        return { position, configuration: configuration ?? new Uint8Array(0) }
      })
      await machine.restore(backup.copy)
      assert(cluster !== undefined, 'the state machine has read which cluster the backup is from')
      return new Replay(configured, cluster)
    } catch (error) {
      await machine.close()
      throw error
    }
  }

  /** The index of the last entry that has been applied. */
  get index(): number {
    return this.configured.machine.applied().index
  }

  /** The members and the ledger of the old cluster. */
  get configuration(): Configuration {
    return decodeConfiguration(this.configured.machine.applied().configuration)
  }

  async apply(entries: readonly Entry[]): Promise<void> {
    const { machine } = this.configured
    for (let at = 0; at < entries.length; at += BATCH_ENTRIES) {
      const batch = entries.slice(at, at + BATCH_ENTRIES)
      const change = batch.findLast(({ kind }) => kind === 'configuration')
      await machine.apply(batch.map(committed), change?.payload ?? machine.applied().configuration)
      if (machine.checkpointDue?.()) await machine.checkpoint()
    }
  }

  /** Writes a file that `restore` takes. */
  async writeTo(file: string): Promise<void> {
    const view = await this.configured.machine.snapshot()
    try {
      await view.writeTo(file)
    } finally {
      view.release()
    }
  }

  async close(): Promise<void> {
    await this.configured.machine.close()
  }
}
