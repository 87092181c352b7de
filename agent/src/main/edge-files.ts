/**
 * The small files in the data directory of an edge. None of them is precious: without them the edge fetches its data again.
 *
 *     edge.json            whose data these are, and up to which entry they have been complete
 *     failed-entry.json    an entry at which the last process has ended
 */
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { z } from 'zod'
import { QUARANTINE_FILE, readJsonFile, removeIfPresent } from '../cluster/repair/repair-files.ts'
import { finishSetAside, setAside, setAsidePath } from '../cluster/repair/set-aside.ts'
import { replaceDurably } from '../lib/os/files.ts'
import type { Logger } from '../lib/pure/logger.ts'
import type { TreeHost } from '../server/edges/links/link-api.ts'
import { dataFilePrefixIn } from '../store/engines/registry.ts'
import { systemDisk } from '../store/log/disk.ts'
import { lockDirectory } from '../store/log/identity-file.ts'

const OWNER_FILE = 'edge.json'
const FAILED_ENTRY_FILE = 'failed-entry.json'
const DATA_NAMES = ['machine', 'batches', 'received', 'snapshots', QUARANTINE_FILE]

const owner = z.object({
  /** the public key of the edge: each `join` makes a new one */
  key: z.string(),
  /** null: the edge has never had all data */
  dataAt: z.int().nullable(),
  /** whom it believed then */
  voters: z.array(z.object({ name: z.string(), key: z.string(), address: z.string().nullable() })),
})
const failedEntry = z.object({ index: z.int(), problem: z.string() })
type FailedEntry = z.infer<typeof failedEntry>

export interface EdgeFiles {
  readonly dataAt: number | null
  readonly lastVoters: readonly TreeHost[]
  readonly failedEntry: FailedEntry | null
  /** @param index a power loss cannot take the entries up to this one */
  save(index: number, voters: readonly TreeHost[]): Promise<void>
}

/** Locks the directory for as long as the process lives. @throws Error for the operator */
export async function openEdgeFiles(
  directory: string,
  key: string,
  logger: Logger,
): Promise<EdgeFiles> {
  const lock = await lockDirectory(directory)
  process.once('exit', () => lock.release())
  if (existsSync(join(directory, 'identity.json'))) {
    throw new Error(
      `${directory} has the data of a member, but tree.voters makes this node an edge: empty that directory, or set raft_dir to another directory`,
    )
  }
  const file = join(directory, OWNER_FILE)
  const save = (dataAt: number | null, voters: readonly TreeHost[]) =>
    replaceDurably(file, JSON.stringify({ key, dataAt, voters }))
  await finishSetAside(systemDisk, directory)
  const found = await readOrNull(file, owner)
  if (found !== null && found.key !== key) await setFormerDataAside(directory, logger)
  if (found?.key !== key) await save(null, [])
  const failed = await readOrNull(join(directory, FAILED_ENTRY_FILE), failedEntry)
  // The next start tries that entry again: an upgrade or `skip_entries` may have helped.
  await removeIfPresent(systemDisk, join(directory, FAILED_ENTRY_FILE))
  const own = found?.key === key ? found : null
  return { dataAt: own?.dataAt ?? null, lastVoters: own?.voters ?? [], failedEntry: failed, save }
}

/** Synchronous, because the process is about to exit. */
export function recordFailedEntry(directory: string, entry: FailedEntry): void {
  try {
    writeFileSync(join(directory, FAILED_ENTRY_FILE), JSON.stringify(entry), { mode: 0o600 })
  } catch {
    // The disk may be what has failed.
  }
}

/** The host has joined again, perhaps a restored cluster, in which the same indexes are other entries. */
async function setFormerDataAside(from: string, logger: Logger): Promise<void> {
  const prefix = await dataFilePrefixIn(from)
  const all = await systemDisk.list(from)
  const names = all.filter(name => DATA_NAMES.includes(name) || name.startsWith(prefix))
  const to = setAsidePath(from, Date.now(), 'joined-again')
  await setAside(systemDisk, from, { moves: [{ from, to, names }], note: null })
  logger.info({ to }, 'this edge has joined again: its former data were moved, and may be deleted')
}

async function readOrNull<Value>(file: string, schema: z.ZodType<Value>): Promise<Value | null> {
  const found = await readJsonFile(systemDisk, file, schema)
  return found === 'unreadable' ? null : found
}
