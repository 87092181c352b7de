import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SnapshotStore } from '../../../src/store/log/snapshot-store.ts'
import type { SnapshotOptions } from '../../../src/store/node/node-options.ts'

/** Snapshot options for nodes that keep their whole log. The directory is deleted with the process. */
export function uncompacted(): SnapshotOptions {
  const directory = mkdtempSync(join(tmpdir(), 'snapshots-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  const store = new SnapshotStore({ directory, retain: 2 })
  return { store, enabled: false, intervalMs: 1000, threshold: 1, trailing: 0 }
}
