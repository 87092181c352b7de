import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Config, readConfig } from '../../src/platform/settings/config.ts'
import type { BackupInfo, StateMachine } from '../../src/sdk/engine/state-machine.ts'
import { KvStateMachine } from '../../src/store/engines/kv/kv-state-machine.ts'
import { entry, IDENTITY } from '../store/engines/entries.ts'
import { setText } from '../store/engines/kv/kv-subject.ts'

/** Position of the last entry in the backup that `keysBackup` writes. */
export const BACKUP_INDEX = 25
export const BACKUP_TERM = 4

export function configOf(file: string): Config {
  const result = readConfig({ file, env: {}, overrides: {} })
  if (result.kind === 'faults') throw new Error(result.faults.join('\n'))
  return result.config
}

/** Writes a configuration file for node0 of three nodes, with `raft_dir` beside it in `data`. */
export function writeConfig(directory: string, settings: object = {}): string {
  const file = join(directory, 'agent.json')
  const nodes = [0, 1, 2].map(at => ({
    id: `node${at}`,
    address: `127.0.0.1:${8185 + at * 100}`,
    raft_bind: `127.0.0.1:${8186 + at * 100}`,
  }))
  const all = {
    cluster_name: 'new-cluster',
    node_id: 'node0',
    nodes,
    raft_dir: 'data',
    ...settings,
  }
  writeFileSync(file, JSON.stringify(all))
  return file
}

/** Writes a backup of the cluster `cluster-1` with the keys k1 to k25. */
export async function keysBackup(directory: string): Promise<string> {
  const machine = new KvStateMachine({ file: null })
  machine.open(IDENTITY)
  const entries = Array.from({ length: BACKUP_INDEX }, (_, at) =>
    entry(at + 1, at + 1 === BACKUP_INDEX ? BACKUP_TERM : 1, setText(`k${at + 1}`, `v${at + 1}`)),
  )
  await machine.apply(entries, new Uint8Array(0))
  return backupOf(machine, join(directory, 'backup.sqlite'))
}

export async function backupOf(
  machine: Pick<StateMachine<never, unknown>, 'snapshot' | 'close'>,
  file: string,
): Promise<string> {
  const view = await machine.snapshot()
  await view.writeTo(file)
  view.release()
  await machine.close()
  return file
}

export const BACKUP = {
  clusterId: IDENTITY.clusterId,
  applied: { index: BACKUP_INDEX, term: BACKUP_TERM },
} as unknown as BackupInfo
