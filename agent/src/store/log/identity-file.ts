import { join } from 'node:path'
import { UnreadableFile } from '../../lib/os/files.ts'
import { asNodeId, type Identity, type NodeId } from '../../raft/types.ts'
import { type Disk, makeDirectoryDurably, systemDisk, writeFileDurably } from './disk.ts'
import { UnusableData } from './log-store.ts'

const NAME = 'identity.json'
const LOCK = 'identity.lock'
/** This file exists while a backup is being restored into the directory. */
export const UNFINISHED_RESTORE = 'restore-unfinished'
/** Files that a new data directory may contain; `lost+found` is created with a volume, `members.json` is a hint for the relay, `traffic` has only statistics. */
const HARMLESS: readonly string[] = [
  'certificates.key',
  LOCK,
  `${NAME}.tmp`,
  'lost+found',
  'members.json',
  'members.json.tmp',
  'traffic',
]
const MAX_BYTES = 4096

/** Cluster and node name from the configuration file. */
export interface ConfiguredIdentity {
  readonly clusterId: string
  readonly nodeId: NodeId
}

export interface IdentityOptions {
  readonly disk?: Disk
  /** More names that a new directory may contain, such as the configuration file. */
  readonly allowedNames?: readonly string[]
}

/**
 * Reads the identity of a data directory, or creates one for a new directory. Durable when it
 * resolves.
 * @param drawIncarnation called once for a new directory; must return an id that was never used
 * before
 * @throws UnusableData if the directory belongs to another node, or holds files but no identity
 */
export async function loadOrCreateIdentity(
  dataDir: string,
  name: ConfiguredIdentity,
  drawIncarnation: () => string,
  { disk = systemDisk, allowedNames = [] }: IdentityOptions = {},
): Promise<Identity> {
  const lock = await lockDirectory(dataDir, disk)
  try {
    // A file name that the previous process left may not be durable yet.
    await disk.syncDirectory(dataDir)
    const names = await disk.list(dataDir)
    if (names.includes(NAME)) return await load(disk, join(dataDir, NAME), name)
    if (names.includes(UNFINISHED_RESTORE)) {
      throw new UnusableData(
        'owner',
        `${dataDir}: a restore was interrupted here; run \`raft-nginx restore\` again`,
      )
    }
    const [other] = unexpectedFiles(names, allowedNames)
    if (other !== undefined) {
      throw new UnusableData(
        'lost',
        `${dataDir}: ${NAME} is missing, but ${other} is there. Restore ${NAME}, or use an empty directory for a new node`,
      )
    }
    const identity = { ...name, incarnation: drawIncarnation() }
    await saveIdentity(dataDir, identity, disk)
    return identity
  } finally {
    lock.release()
  }
}

/**
 * Creates the data directory if it is missing, and locks it. Without the lock two processes that
 * start at the same time could create two identities.
 * @throws UnusableData while another process holds the lock
 */
export async function lockDirectory(
  dataDir: string,
  disk: Disk = systemDisk,
): Promise<{ release(): void }> {
  await makeDirectoryDurably(disk, dataDir)
  const lock = disk.lock(join(dataDir, LOCK))
  if (lock === null) throw new UnusableData('owner', `${dataDir}: in use by another process`)
  return lock
}

/** Files that must not be in a directory without an identity. */
export function unexpectedFiles(names: readonly string[], expected: readonly string[]): string[] {
  return names.filter(found => ![...HARMLESS, ...expected].includes(found))
}

/** Writes the identity of a data directory. Durable when it resolves. */
export async function saveIdentity(
  dataDir: string,
  identity: Identity,
  disk: Disk = systemDisk,
): Promise<void> {
  const text = `${JSON.stringify(identity, null, 2)}\n`
  await writeFileDurably(disk, join(dataDir, NAME), Buffer.from(text))
}

async function load(disk: Disk, path: string, name: ConfiguredIdentity): Promise<Identity> {
  const identity = parse(await read(disk, path))
  if (identity === null) {
    throw new UnusableData('identity', `${path} is not a valid identity file`)
  }
  if (identity.clusterId !== name.clusterId || identity.nodeId !== name.nodeId) {
    const owner = `node ${identity.nodeId} of cluster ${identity.clusterId}`
    throw new UnusableData(
      'identity',
      `${path} belongs to ${owner}, but the configuration says node ${name.nodeId} of cluster ${name.clusterId}`,
    )
  }
  return identity
}

async function read(disk: Disk, path: string): Promise<string> {
  const file = await disk.open(path, 'existing')
  try {
    return Buffer.from(await file.read(0, MAX_BYTES)).toString()
  } catch (error) {
    if (!(error instanceof UnreadableFile)) throw error
    const advice =
      'Restore it from a copy of this disk. Or remove this node from the cluster, empty its raft_dir and let it join again'
    throw new UnusableData('identity', `${error.message}. ${advice}`)
  } finally {
    await file.close()
  }
}

function parse(text: string): Identity | null {
  try {
    const { clusterId, nodeId, incarnation } = JSON.parse(text) as Record<string, unknown>
    const areTexts = typeof clusterId === 'string' && typeof incarnation === 'string'
    if (!areTexts || typeof nodeId !== 'string' || incarnation === '') return null
    return { clusterId, nodeId: asNodeId(nodeId), incarnation }
  } catch {
    return null
  }
}
