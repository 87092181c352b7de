/** Builds the Raft node of this agent from its configuration. */

import { randomBytes } from 'node:crypto'
import { effectiveJoinSetting } from '../cluster/join/feature.ts'
import { createRepair } from '../cluster/repair/repair.ts'
import { OldCopyFile, QuarantineFile, WipedFile } from '../cluster/repair/repair-files.ts'
import { clusterClock } from '../lib/os/cluster-clock.ts'
import { sendToOperatorPort } from '../platform/agent-client.ts'
import { withoutKeyQueries } from '../platform/http/exchange.ts'
import type { Config } from '../platform/settings/config.ts'
import type { HttpOptions } from '../server/http/server.ts'
import { RaftNode } from '../store/node/node.ts'
import type { EdgeLevel, LogReader, NodeOptions } from '../store/node/node-options.ts'
import { TcpTransport } from '../store/peers/tcp-transport.ts'
import type { NodeAddresses } from '../store/peers/transport.ts'
import type { PeerConnections } from './peer-connections.ts'
import { fatalExit, version } from './process.ts'
import type { Process } from './running-node.ts'
import { prepareStorage, type Storage, snapshotOptions } from './storage.ts'

/** What the parts of a member share. */
export interface AgentContext extends Process {
  /** How other nodes reach this one. */
  readonly addresses: NodeAddresses
  /** Aborted when this node is quarantined, because its data differs from that of the majority. */
  readonly quarantine: AbortController
  readonly peers: PeerConnections
  readonly edgeLevel: EdgeLevel
}

export interface AgentNode {
  readonly node: Pick<
    RaftNode<never, unknown>,
    | 'start'
    | 'stop'
    | 'status'
    | 'resignLeadership'
    | 'stopAwaitingLeader'
    | 'setJoinPeers'
    | 'onConfiguration'
    | 'takeover'
    | 'tap'
  >
  /** The same node, as features and the HTTP server use it, and what depends on its state machine. */
  readonly http: Pick<HttpOptions, 'node' | 'engine' | 'changeFeed'>
  /** How the node joins an existing cluster; null: it formed one, or is a member already. */
  readonly join: Config['join']
  readonly storage: Storage
  readonly logReader: LogReader
  readonly transport: Pick<TcpTransport, 'stopAccepting' | 'notify' | 'onNotice'>
}

/** Starts the node. If its disk is damaged, repairs it and tries again, as the setting `repair` allows. */
export async function startNode(config: Config, context: AgentContext): Promise<AgentNode> {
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

async function createNode(config: Config, context: AgentContext): Promise<AgentNode> {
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

type OptionsWithoutMachine = Omit<NodeOptions<never, unknown>, 'machine'>

function nodeOptions(
  config: Config,
  context: AgentContext,
  { storage, join, logReader }: Pick<AgentNode, 'storage' | 'join' | 'logReader'>,
): OptionsWithoutMachine & Pick<AgentNode, 'transport'> {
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
    onFatal: fatalExit(config, { logger, version }),
    reach,
  }
}

function createTransport(
  { nodes, transport: { listen, timeoutSec } }: Config,
  { clock, logger, addresses, peers }: AgentContext,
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
