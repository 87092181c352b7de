/** Starts this agent as a member: its Raft node, its connections to the other members, and its part in the tree of edges. */

import { randomBytes } from 'node:crypto'
import { effectiveJoinSetting } from '../cluster/join/feature.ts'
import { createRepair } from '../cluster/repair/repair.ts'
import { OldCopyFile, QuarantineFile, WipedFile } from '../cluster/repair/repair-files.ts'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import { clusterClock } from '../lib/os/cluster-clock.ts'
import { alsoInStreams, sendToOperatorPort, startJoining } from '../platform/agent-client.ts'
import { withoutKeyQueries } from '../platform/http/exchange.ts'
import { Ledger } from '../platform/ledger.ts'
import type { Config } from '../platform/settings/config.ts'
import { VoterFeed } from '../server/edges/feed/voter-feed.ts'
import { Links } from '../server/edges/links/links.ts'
import { directoryOf } from '../server/edges/node/directory.ts'
import { openFeedPort } from '../server/edges/node/feed-port.ts'
import { feedKeyOf } from '../server/edges/roster/keys.ts'
import { Roster } from '../server/edges/roster/roster.ts'
import type { HttpOptions } from '../server/http/server.ts'
import { RaftNode } from '../store/node/node.ts'
import type { EdgeLevel, LogReader, NodeOptions } from '../store/node/node-options.ts'
import { HTTP_STREAM } from '../store/peers/stream.ts'
import { TcpTransport } from '../store/peers/tcp-transport.ts'
import type { NodeAddresses } from '../store/peers/transport.ts'
import {
  createPeerConnections,
  type PeerConnections,
  publishMembers,
  startForwarding,
} from './peer-connections.ts'
import { fatalExit } from './process.ts'
import type { Process, RunningNode } from './running-node.ts'
import { prepareStorage, type Storage, snapshotOptions, withLowDiskGuard } from './storage.ts'

/** Long enough for another member to take over, which needs a few round trips. */
const RESIGN_TIMEOUT_MS = 700

export async function startMember(config: Config, process: Process): Promise<RunningNode> {
  const quarantine = new AbortController()
  const peers = createPeerConnections(config, process)
  const edgeLevel: EdgeLevel = { read: null }
  const context = { ...process, addresses: ownAddresses(config), quarantine, peers, edgeLevel }
  const agent = await startNode(config, context)
  const { node: raftNode, http: ofEngine, storage, transport, logReader } = agent
  const { node, ...http } = ofEngine
  const { identity, lastRepair, log, configuredEngine: engine } = storage
  const ledger = new Ledger(node, listener => raftNode.onConfiguration(listener))
  const roster = new Roster({ engine, ledger })
  const tree = startMemberTree(config, context, agent, { ledger, roster })
  const pool = peers.createStreamPool(node)
  const toMembers =
    peers.sendToAgent &&
    pool &&
    alsoInStreams(peers.sendToAgent, (to, onStream) => pool.openStream(to, onStream, HTTP_STREAM))
  let stopJoining = () => {}
  return {
    core: {
      identity,
      lastRepair,
      node,
      log,
      logReader,
      edgeLevel,
      engine,
      ledger,
      roster,
      takeover: raftNode.takeover,
      clientNode: withLowDiskGuard(config, node, process),
      peers: {
        send: toMembers && tree.links.alsoToEdges(toMembers),
        reloadCredentials: peers.reloadCredentials,
        notify: (to, notice) => transport.notify(to, notice),
        onNotice: listener => transport.onNotice(listener),
      },
      tree: tree.links.tree,
      edge: null,
      quarantine: quarantine.signal,
    },
    http,
    forwarder: await startForwarding(config, node, pool),
    serve(server) {
      peers.attachHttp(server)
      tree.links.attachHttp(server)
      publishMembers(config, node, context)
      stopJoining = joinCluster(config, context, agent)
    },
    resign: () => raftNode.resignLeadership(RESIGN_TIMEOUT_MS),
    async leave() {
      stopJoining()
      await raftNode.resignLeadership(RESIGN_TIMEOUT_MS)
      transport.stopAccepting()
    },
    async finish(graceMs) {
      const finished = Promise.all([peers.finishStreams(graceMs), tree.close()])
      raftNode.stopAwaitingLeader()
      await finished
    },
    stop() {
      pool?.close()
      return raftNode.stop()
    },
  }
}

/** Asks agents of the cluster to add this node, if it is to join one. @returns stops asking */
function joinCluster(
  { nodeId: id }: Config,
  { clock, logger: log, addresses: { raftBind }, peers }: MemberContext,
  { node, join }: MemberNode,
): () => void {
  if (join === null) return () => {}
  const { via: agents, voter } = join
  const send = peers.sendToAgent ?? sendToOperatorPort
  return startJoining({ id, raftBind, voter, agents, node, clock, log, send })
}

/** The addresses of this node, which it sends to its peers. */
function ownAddresses({ nodes, nodeId }: Config): NodeAddresses {
  const own = nodes.find(node => node.id === nodeId)
  if (own === undefined) throw new Error(`node_id ${nodeId} is not listed in the setting "nodes"`)
  const { address, raftBind, gateway } = own
  return { address, raftBind, gateway }
}

/** What the parts of a member share. */
interface MemberContext extends Process {
  /** How other nodes reach this one. */
  readonly addresses: NodeAddresses
  /** Aborted when this node is quarantined, because its data differs from that of the majority. */
  readonly quarantine: AbortController
  readonly peers: PeerConnections
  readonly edgeLevel: EdgeLevel
}

export interface MemberNode {
  readonly node: Omit<RaftNode<never, unknown>, 'query'>
  /** The same node, as features and the HTTP server use it, and what depends on its state machine. */
  readonly http: Pick<HttpOptions, 'node' | 'engine' | 'changeFeed'>
  /** How the node joins an existing cluster; null: it formed one, or is a member already. */
  readonly join: Config['join']
  readonly storage: Storage
  readonly logReader: LogReader
  readonly transport: TcpTransport
}

/** Starts the node. If its disk is damaged, repairs it and tries again, as the setting `repair` allows. */
export async function startNode(config: Config, context: MemberContext): Promise<MemberNode> {
  const { clock, logger: log, peers } = context
  const ask = peers.sendToAgent ?? sendToOperatorPort
  const repair = config.inMemory ? null : createRepair(config, { clock, log, ask })
  for (;;) {
    await repair?.beforeStart()
    const created = await createNode(config, context)
    try {
      await created.node.start()
      return created
    } catch (error) {
      // Releases files and ports. An error while doing so matters less than why the start failed.
      await Promise.allSettled([created.node.stop()])
      if (repair === null) throw error
      const { identity, configuredEngine } = created.storage
      await repair.afterFailedStart(error, {
        identity,
        stateMachine: configuredEngine.stateMachine,
      })
    }
  }
}

async function createNode(config: Config, context: MemberContext): Promise<MemberNode> {
  const storage = await prepareStorage(config)
  const { identity, rejoin, configuredEngine } = storage
  const join = rejoin ?? (await effectiveJoinSetting(config, identity))
  const logReader: LogReader = { needsAfter: null }
  const options = nodeOptions(config, context, { storage, join, logReader })
  const rest = { join, storage, logReader, transport: options.transport }
  if (configuredEngine.kind === 'keys') {
    const node = new RaftNode({ ...options, machine: configuredEngine.stateMachine })
    return { ...rest, node, http: { node, changeFeed: configuredEngine.changes } }
  }
  const { name, stateMachine: machine, routes, attached } = configuredEngine
  const node = new RaftNode({ ...options, machine, attached })
  const engine = { name, routes, query: (query: Uint8Array) => node.query(query) }
  return { ...rest, node, http: { node: withoutKeyQueries(node), engine } }
}

function nodeOptions(
  config: Config,
  context: MemberContext,
  { storage, join, logReader }: Pick<MemberNode, 'storage' | 'join' | 'logReader'>,
): Omit<NodeOptions<never, unknown>, 'machine'> & Pick<MemberNode, 'transport'> {
  const { clock, logger, addresses, quarantine, reach } = context
  const { identity, neverMetPeers, log, snapshotDirectory } = storage
  const seed = randomBytes(4).readUInt32LE()
  const transport = createTransport(config, context, { storage, seed })
  return {
    identity,
    addresses,
    initialMembers: join === null ? config.nodes : null,
    neverMetPeers,
    hasMet: storage.hasMet,
    log,
    snapshots: { ...snapshotOptions(config, snapshotDirectory, logger), reader: logReader },
    transport,
    keys: context.peers.keySource(transport),
    clock,
    clusterClock,
    logger,
    seed,
    electionTimeoutMs: config.electionTimeoutMs,
    heartbeatIntervalMs: config.heartbeatIntervalMs,
    commitTimeoutMs: config.commitTimeoutMs,
    leaderWaitMs: config.leaderWaitMs,
    checkIntervalMs: config.checkIntervalMs,
    skippedEntries: config.skippedEntries,
    edgeLevel: context.edgeLevel,
    onQuarantine: () => quarantine.abort(),
    ...(!config.inMemory && {
      quarantineStore: new QuarantineFile(config.raftDir),
      wipedMark: new WipedFile(config.raftDir),
      oldCopyStore: new OldCopyFile(config.raftDir),
    }),
    takesJoinTokens: config.caKey !== undefined,
    onFatal: fatalExit(config, logger),
    reach,
  }
}

function createTransport(
  { nodes, transport: { listen, timeoutSec } }: Config,
  { clock, logger, addresses, peers }: MemberContext,
  { storage, seed }: { readonly storage: Storage; readonly seed: number },
): TcpTransport {
  const transport = new TcpTransport({
    identity: storage.identity,
    identities: storage.peerIdentities,
    addresses,
    listen,
    clock,
    seed,
    connector: peers.connector,
    onHttp: peers.onHttp,
    log: (level, line) => logger[level](line),
    // Pings are sent once a second.
    limits: { handshakeMs: timeoutSec * 1000, silentPingsMax: timeoutSec },
  })
  // The membership in the log knows where the members were. If they have moved since, the operator knows better.
  for (const { id, raftBind } of nodes) transport.addAddress(id, raftBind)
  return transport
}

const FEED_RETRY_MS = 1_000

interface MemberTree {
  readonly links: Links
  /** Sends the edges to other voters. Resolves when their requests are answered. */
  close(): Promise<void>
}

/** It opens no port and runs no timer unless this member votes and the cluster has edges. */
function startMemberTree(
  config: Config,
  { clock, logger, peers }: MemberContext,
  agent: MemberNode,
  { ledger, roster }: { readonly ledger: Ledger; readonly roster: Roster },
): MemberTree {
  const { node } = agent.http
  const { feed: addresses, childrenMax } = config.tree
  const directory = directoryOf(roster, agent.storage.configuredEngine)
  const host = { cluster: config.clusterName, name: config.nodeId, directory, clock, logger }
  const links = new Links({
    ...host,
    isEdge: false,
    key: () => feedKeyOf(config),
    dialMember: peers.dialTree(node),
    readBarrier: timeoutMs => node.readBarrier(timeoutMs),
  })
  peers.attachTree(links)
  let isClosed = false
  let stopFeeding: Cancel | null = null
  const shouldFeed = (): boolean => {
    const { id, members } = node.status()
    const votes = members.some(member => member.id === id && member.role === 'voter')
    return !isClosed && votes && roster.isInUse
  }
  const adjust = async (): Promise<void> => {
    const key = shouldFeed() ? await feedKeyOf(config) : null
    if (key === null || !shouldFeed()) {
      stopFeeding?.()
      stopFeeding = null
    } else if (stopFeeding === null && addresses !== null) {
      const seed = randomBytes(4).readUInt32LE()
      const feed = new VoterFeed({
        ...host,
        key,
        ledger,
        links,
        childrenMax,
        seed,
        node: agent.node.tap(),
        edgeCount: () => roster.size,
      })
      const closePort = openFeedPort({ links, listen: addresses.listen, clock, logger })
      stopFeeding = () => {
        closePort()
        void feed.stop()
      }
    }
  }
  // It fails while a snapshot replaces the data, or if the key cannot be read. `edges/roster/feed-keys.ts` logs why.
  const check = repeatedUntilDone(adjust, clock)
  const stopWatching = roster.onChange(() => void check())
  void check()
  return {
    links,
    async close() {
      isClosed = true
      stopWatching()
      await Promise.all([links.close(), check()])
    },
  }
}

/** The returned function never rejects. */
function repeatedUntilDone(task: () => Promise<void>, clock: Clock): () => Promise<void> {
  let cancelRetry: Cancel = () => {}
  const run = (): Promise<void> =>
    task().catch(() => {
      cancelRetry()
      cancelRetry = clock.after(FEED_RETRY_MS, () => void run())
    })
  return run
}
