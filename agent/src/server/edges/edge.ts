/**
 * An edge is a gateway outside Raft. It has a copy of the data, which comes down a tree, and the voters do not trust it.
 *
 *     voters ══ link ══► feeders ══ link ══► edges          down: signed batches of the log, and questions
 *                                                           up:   merged responses; writes, through a tunnel to the leader
 *
 *     roster/   who is an edge: names, keys and addresses, as stored in the log           roster.ts, registry.ts
 *     links/    the connections: handshakes, questions, notices and tunnels               links.ts
 *     feed/     the log on its way down, and how an edge chooses its parent               edge-feed.ts
 *     node/     an edge's data on disk, behind the same interface as a member's node      edge-node.ts
 *
 * A voter runs `links/` and the sending half of `feed/` (`main/member.ts`). This file puts a whole edge together, and
 * `main/edge.ts` adds the HTTP server and the features. It keeps no state outside its parts, so one process can run many.
 *
 * Features run on an edge as on a member, and ask all gateways through `platform/gather`. They tell the two apart where trust
 * differs: an edge gets neither a client's token nor the cluster's key file, and what it reports is bounded.
 *
 * What must never happen: an edge applies what no voter has signed; an edge delays Raft, or writes to the log when it connects;
 * a stolen feeder reads or changes what passes through a tunnel.
 */
import type { KeyObject } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import type { ClusterClock } from '../../lib/pure/cluster-time.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { Ledger } from '../../platform/ledger.ts'
import type { Identity, NodeId } from '../../raft/types.ts'
import type { StateMachine } from '../../sdk/engine/state-machine.ts'
import type { ConfiguredEngine } from '../../store/engines/registry.ts'
import { entriesOf } from './feed/batch.ts'
import { EdgeFeed } from './feed/edge-feed.ts'
import type { IsSignedBy } from './feed/signatures.ts'
import type { TreeHost } from './links/link-api.ts'
import { Links } from './links/links.ts'
import { directoryOf } from './node/directory.ts'
import { EdgeNode, isCurrent, type Upstream } from './node/edge-node.ts'
import { EdgeStore, type EdgeStoreOptions } from './node/edge-store.ts'
import { openFeedPort } from './node/feed-port.ts'
import { Roster } from './roster/roster.ts'

type OfStore =
  'directory' | 'inMemory' | 'onFatal' | 'skippedEntries' | 'failedEntry' | 'whyNoRoom' | 'reach'

export interface EdgeOptions extends Pick<EdgeStoreOptions, OfStore> {
  readonly identity: Identity
  /** Its private key. */
  readonly key: KeyObject
  readonly firstVoters: readonly TreeHost[]
  /** Null: it feeds nobody. */
  readonly feeds: {
    readonly listen: string
    readonly childrenMax: number
    readonly keep: NonNullable<EdgeStoreOptions['keep']>
  } | null
  readonly clock: Clock
  /** The edge sets it by the time that voters sign. */
  readonly clusterClock?: ClusterClock
  readonly logger: Logger
  readonly seed: number
  /** Of its HTTP port, for the status. */
  readonly address?: string
  readonly leaderWaitMs?: number
  /** It has data once it has applied this entry. Default: once it is current for the first time. */
  readonly dataAt?: number | null
  /** Whom it believed at `dataAt`. After the loss of its state they replace `firstVoters`, of which none may be left. */
  readonly lastVoters?: readonly TreeHost[]
  /** Called when it has data, unless it starts with them. */
  readonly onData?: () => void
  /** For many edges in one process, which need not each verify the same bytes. */
  readonly isSignedBy?: IsSignedBy
}

export interface Edge<Query, Answer> {
  readonly node: EdgeNode<Query, Answer>
  readonly store: EdgeStore
  readonly links: Links
  readonly feed: EdgeFeed
  readonly ledger: Ledger
  readonly roster: Roster
  stop(): Promise<void>
}

/**
 * Resolves when the edge has read its own files. It then looks for a parent.
 * @param configured not opened yet
 * @throws MachineDamaged | Error; the files are closed then
 */
export async function startEdge<Query, Answer>(
  configured: ConfiguredEngine & { readonly stateMachine: StateMachine<Query, Answer> },
  options: EdgeOptions,
): Promise<Edge<Query, Answer>> {
  const { identity, feeds, clock, logger, address = '', leaderWaitMs = 0 } = options
  const { clusterId: cluster, nodeId: name } = identity
  const machine: StateMachine<Query, Answer> = configured.stateMachine
  const store = new EdgeStore({ ...options, machine, entriesOf, keep: feeds?.keep ?? null })
  await store.open().catch(async error => {
    await Promise.allSettled([store.close()])
    throw error
  })
  const upstream: Upstream = {
    leader: () => feed.leader() as NodeId | null,
    stalenessMs: () => feed.stalenessMs(),
    status: () => feed.status(),
    readIndex: timeoutMs => links.readIndex(timeoutMs),
  }
  const hasData = dataLatch(store, upstream, options)
  const parts = { machine, store, upstream, hasData }
  const node = new EdgeNode({ ...options, ...parts, id: name, address, leaderWaitMs })
  const ledger = new Ledger(node, listener => store.onConfiguration(listener))
  const roster = new Roster({ engine: configured, ledger })
  const directory = directoryOf(roster, configured, () => feed.voters())
  const links: Links = new Links({ ...options, cluster, name, directory, isEdge: true })
  const feed: EdgeFeed = new EdgeFeed(
    {
      ...options,
      cluster,
      name,
      directory,
      links,
      sink: store,
      firstVoters: votersAtStart(store, options),
      childrenMax: feeds?.childrenMax ?? 0,
      onStatus: hasData,
    },
    options.isSignedBy,
  )
  const closePort = feeds && openFeedPort({ links, listen: feeds.listen, clock, logger })
  feed.start()
  const stop = async (): Promise<void> => {
    node.stopAwaitingLeader()
    closePort?.()
    await Promise.all([feed.stop(), links.close()])
    await store.close()
  }
  return { node, store, links, feed, ledger, roster, stop }
}

function votersAtStart(
  store: EdgeStore,
  { firstVoters, lastVoters = [], dataAt }: EdgeOptions,
): readonly TreeHost[] {
  if (lastVoters.length === 0 || store.position.index >= (dataAt ?? 0)) return firstVoters
  return lastVoters.map(voter => {
    const first = firstVoters.find(({ name }) => name === voter.name)
    return { ...voter, address: first?.address ?? voter.address }
  })
}

/** Whether the edge has the cluster's data. Once true, it stays so. */
function dataLatch(
  store: EdgeStore,
  upstream: Upstream,
  { dataAt = null, onData }: EdgeOptions,
): () => boolean {
  const isReached = () => dataAt !== null && store.position.index >= dataAt
  let hasData = isReached()
  return () => {
    if (hasData) return true
    hasData = isReached() || isCurrent(upstream.stalenessMs())
    if (hasData) onData?.()
    return hasData
  }
}
