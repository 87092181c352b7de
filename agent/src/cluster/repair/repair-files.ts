/** The small JSON files in the data directory that tell the next start of the agent what to repair. */

import { rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { z } from 'zod'
import { codeOf, syncDirectorySync, UnreadableFile } from '../../lib/os/files.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { type Configuration, memberOf } from '../../raft/configuration.ts'
import { asLogIndex, asNodeId, type NodeId } from '../../raft/types.ts'
import { type Disk, systemDisk, writeFileDurably } from '../../store/log/disk.ts'
import { UnusableData } from '../../store/log/log-store.ts'
import type { Quarantine, QuarantineStore } from '../../store/node/divergence.ts'
import type { WipedMark } from '../../store/node/node-options.ts'
import type { OldCopy, OldCopyRecord, OldCopyStore } from '../../store/node/old-copy-store.ts'

const FILE_BYTES_MAX = 1024 * 1024

/**
 * Reads a JSON file. Null if it does not exist, `unreadable` if the disk cannot read it or its contents do not match
 * `schema`. Rejects after other errors, since the file may exist then.
 */
export async function readJsonFile<Schema extends z.ZodType>(
  disk: Disk,
  path: string,
  schema: Schema,
): Promise<z.infer<Schema> | null | 'unreadable'> {
  try {
    const file = await disk.open(path, 'existing')
    const bytes = await file.read(0, FILE_BYTES_MAX).finally(() => file.close())
    const parsed = schema.safeParse(JSON.parse(Buffer.from(bytes).toString()))
    return parsed.success ? parsed.data : 'unreadable'
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return null
    const isDamaged = error instanceof SyntaxError || error instanceof UnreadableFile
    if (isDamaged) return 'unreadable'
    throw error
  }
}

/** Deletes a file if it exists. Durable only after `syncDirectory`. */
export async function removeIfPresent(disk: Disk, path: string): Promise<void> {
  try {
    await disk.remove(path)
  } catch (error) {
    if (codeOf(error) !== 'ENOENT') throw error
  }
}

/** Exists while the engine in the data directory must not be used. */
export const QUARANTINE_FILE = 'quarantine.json'

const hash = z.string().regex(/^[0-9a-f]{1,128}$/)
const quarantineRecord = z.discriminatedUnion('kind', [
  z.strictObject({
    kind: z.literal('differs'),
    index: z.int().min(0),
    own: hash,
    majority: hash,
    since: z.string(),
  }),
  z.strictObject({ kind: z.literal('damaged'), problem: z.string(), since: z.string() }),
])

/**
 * Why the engine must not be used. `differs`: its state hash differed from that of the majority. `damaged`: a checksum
 * failed while it was running.
 */
export type QuarantineRecord = z.infer<typeof quarantineRecord>

/** Null if the engine may be used. @throws UnusableData if the file exists but cannot be understood */
export function readQuarantine(disk: Disk, dataDir: string): Promise<QuarantineRecord | null> {
  return readIntact(disk, join(dataDir, QUARANTINE_FILE), quarantineRecord)
}

/** Keeps a node quarantined over a restart. */
export class QuarantineFile implements QuarantineStore {
  readonly #dataDir: string
  readonly #disk: Disk

  constructor(dataDir: string, disk: Disk = systemDisk) {
    this.#dataDir = dataDir
    this.#disk = disk
  }

  async read(): Promise<Quarantine | null> {
    const record = await readQuarantine(this.#disk, this.#dataDir)
    return record?.kind === 'differs' ? { ...record, index: asLogIndex(record.index) } : null
  }

  write(quarantine: Quarantine): Promise<void> {
    const text = JSON.stringify({ kind: 'differs', ...quarantine })
    return writeFileDurably(this.#disk, join(this.#dataDir, QUARANTINE_FILE), Buffer.from(text))
  }
}

/**
 * Records that the running engine was found damaged, so that the next start repairs it: opening the files alone may not
 * reveal the damage. Synchronous, because the process is about to exit.
 */
export function recordDamage(dataDir: string, problem: string): void {
  const text = JSON.stringify({ kind: 'damaged', problem, since: new Date().toISOString() })
  try {
    writeFileSync(join(dataDir, QUARANTINE_FILE), text, { mode: 0o600, flush: true })
  } catch {
    // A failed disk may refuse the write. The damage is then found again, and the caller logs why the node stops.
  }
}

/** Exists in a data directory that was found to be an old copy, or to conflict with its leader. No repair removes it. */
export const OLD_COPY_FILE = 'old-copy.json'

const oldCopyRecord = z.object({
  leader: z.string().regex(NODE_ID).transform(asNodeId),
  term: z.int().min(0),
  acknowledged: z.int().min(0),
  conflict: z.boolean().optional(),
})

/** Keeps a node that has gone back in time from voting after a restart. */
export class OldCopyFile implements OldCopyStore {
  readonly #file: string
  readonly #disk: Disk

  constructor(dataDir: string, disk: Disk = systemDisk) {
    this.#file = join(dataDir, OLD_COPY_FILE)
    this.#disk = disk
  }

  read(): Promise<OldCopyRecord | null> {
    return readJsonFile(this.#disk, this.#file, oldCopyRecord)
  }

  write({ leader, term, acknowledged, conflict }: OldCopy): Promise<void> {
    const text = JSON.stringify({ leader, term, acknowledged, conflict })
    return writeFileDurably(this.#disk, this.#file, Buffer.from(text))
  }
}

/** Exists while a voter knows this node with another data directory. It is empty, so no power cut can tear it. */
export const WIPED_FILE = 'wiped.mark'

export class WipedFile implements WipedMark {
  readonly #file: string

  constructor(dataDir: string) {
    this.#file = join(dataDir, WIPED_FILE)
  }

  exists(): boolean {
    return statSync(this.#file, { throwIfNoEntry: false }) !== undefined
  }

  set(): void {
    writeFileSync(this.#file, '', { mode: 0o600, flush: true })
    syncDirectorySync(dirname(this.#file))
  }

  /** A mark that a power cut brings back is cleared again. */
  clear(): void {
    rmSync(this.#file, { force: true })
  }
}

/**
 * Exists in the data directory of a node that has lost its log and joins the cluster as a new member. It stays for good:
 * such a node must never bootstrap a cluster from the `nodes` of its configuration.
 */
export const REJOIN_FILE = 'rejoin.json'

const rejoinRecord = z.strictObject({
  /** HTTP addresses of agents of the cluster */
  via: z.array(z.string()).min(1),
  voter: z.boolean(),
  /** incarnation of the lost data, which the cluster has removed */
  former: z.string(),
  since: z.string(),
})

/** How the node joins; replaces the settings `join` and `voter` of its configuration. */
export type Rejoin = z.infer<typeof rejoinRecord>

/** Null if the node has never lost its log. @throws UnusableData if the file exists but cannot be understood */
export function readRejoin(disk: Disk, dataDir: string): Promise<Rejoin | null> {
  return readIntact(disk, join(dataDir, REJOIN_FILE), rejoinRecord)
}

async function readIntact<Value>(disk: Disk, file: string, schema: z.ZodType<Value>) {
  const record = await readJsonFile(disk, file, schema)
  if (record !== 'unreadable') return record
  const problem = `${file} is damaged: its contents are not what the agent wrote. Restore the file, or remove this node from the cluster, empty its raft_dir and let it join again`
  throw new UnusableData('damage', problem)
}

/** What a node still knows about its cluster when its log is lost. */
export interface KnownCluster {
  readonly id: NodeId
  /** Membership that the engine has stored; no members if it cannot be read. */
  readonly configuration: Configuration
  /** from the configuration file */
  readonly nodes: readonly { readonly id: NodeId; readonly address: string }[]
  readonly join: { readonly via: readonly string[]; readonly voter: boolean } | null
}

/** Which agents to contact, the latest known members first, and whether the node will vote again. */
export function planRejoin(known: KnownCluster): Pick<Rejoin, 'via' | 'voter'> {
  const { id, configuration, nodes, join } = known
  const others = [...configuration.members, ...nodes].filter(node => node.id !== id)
  const addresses = [...others.map(({ address }) => address), ...(join?.via ?? [])]
  const own = memberOf(configuration, id)
  const voter = own === null ? (join?.voter ?? true) : own.role !== 'edge'
  return { via: [...new Set(addresses.filter(address => address !== ''))], voter }
}
