/**
 * Memory reads, spelled `edge` in settings, metrics and `/status`: nginx on this host holds a copy of the
 * store in shared memory, and uses it for reads that accept an older value (`?stale`,
 * `?max_stale=`). This feature is the agent's part, which fills the copy and keeps it up to date.
 * Names in the code call the copy a cache.
 *
 *     agent: source.ts ─► filler.ts ─► batch.ts ─► nginx: shared memory ◄─ GET /key/a?stale
 *
 * When log entry 7 is applied, the filler posts the batch "from 6 to 7: a = 2". nginx accepts it only if its copy is
 * the state after entry 6, and otherwise responds with its own index. The filler then continues from that index, or
 * sends a full copy if it no longer has the changes after that index. Every 250 ms, a batch without changes (a
 * heartbeat) confirms how old the copy is.
 *
 * nginx must never show a state that the store never had, report a value as fresher than it is, or show a key to a
 * client that may not read it. Suppose that node0 loses contact with the other nodes, which commit a = 2. If a
 * heartbeat simply meant "up to date", node0's nginx would present a = 1 as fresh for ever. So each batch carries
 * `knownAt`: the latest time at which this node is sure that its data was up to date.
 */

import { createHash } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import type { Metrics } from '../../platform/metrics.ts'
import { CacheClient } from '../../platform/nginx-memory.ts'
import type { Identity } from '../../raft/types.ts'
import type { Feature } from '../../server/feature.ts'
import { CACHE_FORMAT } from './batch.ts'
import { CacheFiller, type FillerOptions } from './filler.ts'
import { type LocalNode, LostWrites } from './lost-writes.ts'
import { encodeKey } from './rows.ts'
import { createCacheSource, type NodeParts, withoutPrefix } from './source.ts'
import { MEMORY_READS_STATES, type MemoryReadsStatus, memoryReadsStatus } from './status.ts'

/**
 * The advice for an nginx whose worker was killed while it held the lock of the shared memory. All
 * other workers then wait for that lock.
 */
const NGINX_STUCK =
  'nginx is stuck: stop its master with SIGTERM and its workers with SIGKILL, then start nginx again'

export type MemoryReads = Pick<
  CacheFiller,
  'status' | 'start' | 'stop' | 'stopAndClear' | 'onStaleRead'
>

export interface Needs {
  /** The access rules, which say what clients without a token may read. */
  readonly tokens: NodeParts['acl']
  /** Keys with this prefix are never copied. Null excludes none. */
  readonly excludedPrefix: Uint8Array | null
}

/** This feature is off without the setting `edge.socket`. */
export const MEMORY_READS: Feature<MemoryReads, Needs> = {
  routes: [],
  start(agent, { tokens: acl, excludedPrefix }) {
    const {
      config: {
        edge: { socket, prefixes },
      },
      engine,
      quarantine,
    } = agent
    if (engine.kind !== 'keys' || socket === null) return null
    const filler = createCacheFiller({
      ...agent,
      feed: engine.changes,
      acl,
      socket,
      prefixes,
      excludedPrefix,
    })

    // A node is quarantined if its data differs from that of the majority. Its nginx must then stop
    // serving the copy.
    quarantine.addEventListener('abort', () => void filler.stopAndClear())
    return filler
  },
  serving(filler, { node, onStaleRead }) {
    // If not all keys fit into nginx's memory, the filler copies those that clients read.
    onStaleRead.add(row => filler.onStaleRead(row))
    // A quarantine or a conflict survives a restart of the agent.
    const { quarantine, isInConflict } = node.status()
    if (quarantine === null && !isInConflict) filler.start()
    else void filler.stopAndClear()
  },
  close: filler => filler.stop(),
  status: { field: 'edge', schema: memoryReadsStatus, of: filler => filler.status() },
  readiness(filler) {
    const { state } = filler.status()
    const ready = state !== 'stuck'
    return { name: 'edge', ready, detail: ready ? state : NGINX_STUCK }
  },
  metrics: (filler, into) => addMemoryReadsMetrics(into, filler.status()),
}

function addMemoryReadsMetrics(into: Metrics, cache: MemoryReadsStatus): void {
  into.states(
    {
      name: 'edge_state',
      help: "1 for the state of the copy of the keys in nginx's shared memory.",
      labels: ['state'],
    },
    MEMORY_READS_STATES,
    cache.state,
  )
  if (cache.index !== null) {
    into.gauge('edge_index', 'Log index up to which that copy is complete.', cache.index)
  }
  const capacityHelp = "Size of nginx's shared memory; 0 until nginx has reported it."
  into.gauge('edge_capacity_bytes', capacityHelp, cache.capacity)
  into.gauge('edge_free_bytes', 'Bytes of it in unused pages.', cache.free)
  const missedHelp = 'Latest batches in a row that nginx did not answer.'
  into.gauge('edge_missed_batches', missedHelp, cache.missed)
  into.counter('edge_batches_total', 'Batches of changes that nginx accepted.', cache.batches)
  into.counter('edge_copies_total', 'Full copies that were started.', cache.copies)
}

export interface MemoryReadsSettings extends NodeParts, Pick<FillerOptions, 'acknowledged'> {
  readonly node: NodeParts['node'] & LocalNode
  /** The unix socket on which nginx receives batches. */
  readonly socket: string
  /** Only keys with one of these prefixes are cached. An empty list means all keys. */
  readonly prefixes: readonly string[]
  /** Keys with this prefix are never cached. Null excludes none. */
  readonly excludedPrefix: Uint8Array | null
  readonly identity: Identity
  /**
   * Identifies the node's last repair, in which it discarded its data and copied it from other
   * nodes again.
   */
  readonly lastRepair: string
  readonly clock: Clock
  readonly logger: Logger
}

/**
 * The timeout for sending a batch. An nginx worker gives up writing a batch after half this time
 * (WRITE_MS_MAX in njs/src/memory-reads/batch.ts).
 */
const TIMEOUT_MS = 1_000

export function createCacheFiller(settings: MemoryReadsSettings): CacheFiller {
  const { socket, prefixes, excludedPrefix, identity, lastRepair, clock, logger, ...parts } =
    settings
  const client = new CacheClient(socket, TIMEOUT_MS)
  const encodedPrefixes = prefixes.map(prefix => encodeKey(Buffer.from(prefix, 'utf8')))
  const keySelection =
    excludedPrefix === null ? encodedPrefixes : [encodedPrefixes, encodeKey(excludedPrefix)]
  const selectionDigest = createHash('sha256')
    .update(JSON.stringify(keySelection))
    .digest('base64url')
    .slice(0, 12)
  return new CacheFiller({
    // nginx's copy can be continued only while the epoch stays the same. The epoch changes with the
    // format, the cluster, the node's data directory, the cached prefixes, and each repair.
    header: {
      epoch:
        `${CACHE_FORMAT} ${identity.clusterId} ${identity.incarnation} ${selectionDigest} ${lastRepair}`.trim(),
      node: identity.nodeId,
      only: encodedPrefixes,
    },
    source: withoutPrefix(createCacheSource(parts), excludedPrefix),
    acknowledged: settings.acknowledged,
    lostWrites: new LostWrites(parts.node, clock),
    post: body => client.post(body),
    clock,
    logger,
  })
}
