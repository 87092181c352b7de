import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { Gauge } from 'prom-client'
import { foreignFileNames } from '../cluster/repair/repair.ts'
import { type Rejoin, readRejoin } from '../cluster/repair/repair-files.ts'
import { newestSetAside } from '../cluster/repair/set-aside.ts'
import type { Clock } from '../lib/os/clock.ts'
import { type FreeSpace, freeSpace } from '../lib/os/files.ts'
import { temporaryDirectory } from '../lib/os/temporary-directory.ts'
import type { Logger } from '../lib/pure/logger.ts'
import type { Config } from '../platform/settings/config.ts'
import type { Identity, NodeId } from '../raft/types.ts'
import type { NodeApi } from '../store/api/node-api.ts'
import { type ConfiguredEngine, createStateMachine } from '../store/engines/registry.ts'
import { systemDisk } from '../store/log/disk.ts'
import { loadOrCreateIdentity } from '../store/log/identity-file.ts'
import type { LogStore } from '../store/log/log-store.ts'
import { MemoryLogStore } from '../store/log/memory-log-store.ts'
import { SegmentLogStore } from '../store/log/segment-log-store.ts'
import { SnapshotStore } from '../store/log/snapshot-store.ts'
import { DiskSpaceMonitor, LowDiskGuard } from '../store/node/low-disk-guard.ts'
import type { SnapshotOptions } from '../store/node/node-options.ts'
import {
  FilePeerIdentities,
  MemoryPeerIdentities,
  type PeerIdentities,
} from '../store/peers/admission.ts'

/** Everything that a node keeps on disk, or in memory with the setting `in_memory`. */
export interface Storage {
  readonly identity: Identity
  readonly peerIdentities: PeerIdentities
  /** no other node was ever connected, so none has a copy of this node's data */
  readonly neverMetPeers: boolean
  /** see `NodeOptions.hasMet` */
  readonly hasMet?: (peer: NodeId) => boolean
  readonly log: LogStore
  readonly snapshotDirectory: string
  readonly configuredEngine: ConfiguredEngine
  /** how the node joins its cluster again after a repair that gave up its log; else null */
  readonly rejoin: Rejoin | null
  /** name of the last repair, which replaced data of this node; empty if there was none */
  readonly lastRepair: string
}

/** Opens neither the log nor the state machine. @throws Error for the operator if the data cannot be used */
export async function prepareStorage(config: Config): Promise<Storage> {
  const name = { clusterId: config.clusterName, nodeId: config.nodeId }
  if (config.inMemory) {
    return {
      // New for each process, since the former one's votes and log are lost.
      identity: { ...name, incarnation: randomUUID() },
      peerIdentities: new MemoryPeerIdentities(),
      neverMetPeers: false,
      log: new MemoryLogStore(),
      snapshotDirectory: temporaryDirectory(),
      configuredEngine: await createStateMachine(config.machine, { directory: null }),
      rejoin: null,
      lastRepair: '',
    }
  }
  const { raftDir } = config
  const rejoin = await readRejoin(systemDisk, raftDir)
  // Without an identity file, files in the directory mean that the identity was lost, and the node must not start. After a
  // repair that gave up the identity on purpose, any remaining file is allowed.
  const allowedNames = rejoin === null ? foreignFileNames(config) : await systemDisk.list(raftDir)
  const identity = await loadOrCreateIdentity(raftDir, name, randomUUID, { allowedNames })
  const peerIdentities = await FilePeerIdentities.open(raftDir)
  const { hasKnownPeers } = peerIdentities
  return {
    identity,
    peerIdentities,
    neverMetPeers: !hasKnownPeers,
    hasMet: peer => peerIdentities.hasMet(peer),
    log: new SegmentLogStore({ directory: config.log.dir, mustExist: hasKnownPeers }),
    snapshotDirectory: join(raftDir, 'snapshots'),
    configuredEngine: await createStateMachine(config.machine, { directory: raftDir }),
    rejoin,
    lastRepair: await newestSetAside(systemDisk, raftDir),
  }
}

/** Settings for compaction, and the store for snapshots in `directory`. */
export function snapshotOptions(
  config: Config,
  directory: string,
  logger: Logger,
): SnapshotOptions {
  const { enabled, intervalSec, threshold, retain } = config.snapshot
  const onDamage = (problem: string) => logger.warn({}, problem)
  return {
    store: new SnapshotStore({ directory, retain, onDamage }),
    enabled,
    intervalMs: intervalSec * 1000,
    threshold,
    trailing: config.log.trailingLogs,
  }
}

/**
 * The node as clients use it: as leader it refuses writes while a disk is nearly full, see `LowDiskGuard`. A node in memory
 * is returned as it is.
 */
export function withLowDiskGuard<Query, Answer>(
  config: Config,
  node: NodeApi<Query, Answer>,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
): NodeApi<Query, Answer> {
  if (config.inMemory) return node
  const directories = [...new Set([config.raftDir, config.log.dir])]
  const diskSpace = watchDiskSpace(
    directories,
    { clock, logger },
    'this node refuses writes as leader',
  )
  const guarded = new LowDiskGuard(node, { clock, diskSpace })
  guarded.start()
  return guarded
}

/** Also publishes the free space as metrics. @param consequence of a nearly full disk, for the log */
export function watchDiskSpace(
  directories: readonly string[],
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  consequence: string,
): Pick<DiskSpaceMonitor, 'isLow' | 'check'> {
  const diskSpace = new DiskSpaceMonitor({
    directories,
    clock,
    measure: publishingFreeSpace(),
    onChange: (isLow, reason) => {
      if (isLow) logger.error({}, `the disk is nearly full, so ${consequence}: ${reason}`)
      else logger.info({}, `the disk has enough free space again: ${reason}`)
    },
  })
  new Gauge({
    name: 'raft_nginx_disk_short',
    help: '1 while the disk of the Raft log or of the data is nearly full; this node then refuses writes as leader.',
    collect() {
      this.set(diskSpace.isLow ? 1 : 0)
    },
  })
  diskSpace.start()
  return diskSpace
}

/** `freeSpace`, which also publishes the fullest of the disks that it has measured. */
function publishingFreeSpace(): (directory: string) => Promise<FreeSpace> {
  const disks = new Map<string, FreeSpace>()
  const free = new Gauge({
    name: 'raft_nginx_disk_free_bytes',
    help: 'Free space on the disk of the Raft log or of the data, whichever has less.',
  })
  const size = new Gauge({ name: 'raft_nginx_disk_size_bytes', help: 'Size of that disk.' })
  // No sample before the first measurement: 0 would look like a full disk.
  free.remove()
  size.remove()
  return async directory => {
    const space = await freeSpace(directory)
    const fullest = [...disks.set(directory, space).values()].reduce((a, b) =>
      b.free < a.free ? b : a,
    )
    free.set(fullest.free)
    size.set(fullest.whole)
    return space
  }
}
