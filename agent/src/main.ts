/**
 * The agent process of one node: `node agent/dist/main.js --config FILE`.
 *
 * It starts its parts in this order:
 *
 * 1. the configuration (`config/`), and the credentials for other agents (`main/peer-connections.ts`)
 * 2. the Raft node with its log, state machine and transport (`main/agent-node.ts`), which repairs a damaged disk
 * 3. the forwarder, on which nginx sends writes to the leader
 * 4. the features (`main/features.ts`), and the HTTP server with their routes (`http/`)
 * 5. with the setting `join`: requests to the agents of the cluster to add this node
 * 6. if a relay serves nginx meanwhile: the socket for nginx, once the node has caught up (`main/catch-up.ts`)
 *
 * On SIGTERM and SIGINT a leader first lets another node take over. Then the agent answers the requests that it has, while
 * gateways send new ones elsewhere (`http/shutdown.ts`). The node stops last, because those requests need it.
 *
 * An error in the Raft node ends the process at once, with nothing closed: see `fatalExit`.
 */

import { setDefaultResultOrder } from 'node:dns'
import { setMaxListeners } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import { pino } from 'pino'
import type { Config } from './config/config.ts'
import { reservedPrefixOf } from './features/config-sync/feature.ts'
import { operatorCertificateOf } from './features/enrolment/feature.ts'
import type { Agent } from './features/feature.ts'
import { HostUsers } from './http/host-users.ts'
import { startHttp } from './http/server.ts'
import { type AgentContext, type AgentNode, startNode } from './main/agent-node.ts'
import { catchUp, hasRelay } from './main/catch-up.ts'
import { mountFeatures, startFeatures } from './main/features.ts'
import { createPeerConnections, publishMembers, startForwarding } from './main/peer-connections.ts'
import { configFromCommandLine, errorMessage, plannedCrash, version } from './main/process.ts'
import { collectProcessMetrics } from './main/process-metrics.ts'
import { withLowDiskGuard } from './main/storage.ts'
import { SystemClock } from './os/clock.ts'
import { createFilesPrivately } from './os/files.ts'
import { letSmallHeapGrow } from './os/heap-growth.ts'
import { journalHooks } from './os/journal.ts'
import { operatorsFileOf } from './os/operators-file.ts'
import type { NodeAddresses } from './peers/transport.ts'
import { sendToOperatorPort, startJoining } from './platform/agent-client.ts'
import { NO_TREE } from './platform/edges/tree.ts'
import { Ledger } from './platform/ledger.ts'

/** Long enough for another member to take over, which needs a few round trips. */
const RESIGN_TIMEOUT_MS = 700

/** Requests that are unanswered this long after the signal are given up. */
const FINISH_TIMEOUT_MS = 1_400

/** The process exits after this time even if stopping hangs. */
const STOP_TIMEOUT_MS = 1_800

await main()

async function main(): Promise<void> {
  createFilesPrivately()
  const config = configFromCommandLine()
  // The agent listens on the first address of a name, such as localhost. nginx connects to the IPv4 one.
  setDefaultResultOrder('ipv4first')
  const reach = plannedCrash()
  const logger = pino({
    level: config.log.level,
    hooks: journalHooks(),
    base: { node: config.nodeId },
  })
  try {
    await runAgent(config, { logger, reach })
  } catch (error) {
    logger.fatal({ err: error }, `cannot start: ${errorMessage(error)}`)
    process.exit(1)
  }
}

async function runAgent(
  config: Config,
  { logger, reach }: Pick<AgentContext, 'logger' | 'reach'>,
): Promise<void> {
  const clock = new SystemClock()
  const addresses = ownAddresses(config)
  const quarantine = new AbortController()
  const peers = createPeerConnections(config, { clock, logger })
  const context = { clock, logger, addresses, quarantine, peers, reach }
  const agent = await startNode(config, context)
  const { node } = agent
  collectProcessMetrics()
  letSmallHeapGrow(clock)
  const forwarder = await startForwarding(config, peers, node)
  const stopping = new AbortController()
  const core = coreOf(config, context, agent, stopping.signal)
  const mounted = mountFeatures(await startFeatures(core))
  const lateSocket = (await hasRelay(config)) ? config.server.socket : null
  const http = await startHttp({
    ...agent.http,
    ...mounted,
    node: core.clientNode,
    startsSecure: config.secure,
    reservedPrefix: reservedPrefixOf(config),
    gatewayAccess: config.structure.gatewayAccess,
    hostUsers: new HostUsers(operatorsFileOf(config.file)),
    forwardsWrites: forwarder !== null,
    server: lateSocket === null ? config.server : { ...config.server, socket: null },
    limits: config.limits,
    version,
    log: logger,
    sendToAgent: peers.sendToAgent,
    operatorCertificate: operatorCertificateOf(config),
    peerInsecure: config.peersOpen,
    allowedPages: config.allowedPages,
  })
  peers.attachHttp(http)
  logServing(config, agent, logger)
  publishMembers(config, node, context)
  const stopJoining = joinCluster(config, context, agent)
  stopOnSignal(context, async () => {
    stopJoining()
    stopping.abort()
    const deadline = pause(FINISH_TIMEOUT_MS)
    await node.resignLeadership(RESIGN_TIMEOUT_MS)
    agent.transport.stopAccepting()
    const finished = Promise.all([
      forwarder?.close(),
      http.close(),
      peers.finishStreams(FINISH_TIMEOUT_MS),
    ])
    node.stopAwaitingLeader()
    await Promise.race([finished, deadline])
    await Promise.race([Promise.all(mounted.features.map(feature => feature.close())), deadline])
    await node.stop()
  })
  if (lateSocket === null) return
  await catchUp(() => node.status())
  await http.openSocket(lateSocket)
}

function coreOf(
  config: Config,
  { clock, logger, quarantine, peers }: AgentContext,
  { http: { node }, node: raftNode, storage, transport, logReader }: AgentNode,
  stopping: AbortSignal,
): Agent {
  const { identity, lastRepair, log, configuredMachine: machine } = storage
  setMaxListeners(0, stopping)
  return {
    ...{ config, version, clock, logger, identity, lastRepair, node, log, machine, stopping },
    ledger: new Ledger(node, listener => raftNode.onConfiguration(listener), config.secure),
    logReader,
    clientNode: withLowDiskGuard(config, node, { clock, logger }),
    peers: {
      send: peers.sendToAgent,
      reloadCredentials: peers.reloadCredentials,
      notify: (to, notice) => transport.notify(to, notice),
      onNotice: listener => transport.onNotice(listener),
    },
    tree: NO_TREE,
    edge: null,
    quarantine: quarantine.signal,
  }
}

function logServing(
  { server, transport, peers }: Config,
  { storage }: AgentNode,
  logger: AgentContext['logger'],
): void {
  const connections = { raft: transport.listen, peers: peers?.kind ?? 'unproven' }
  logger.info(
    { version, machine: storage.configuredMachine.name, ...server, ...connections },
    'serving',
  )
}

/** Asks agents of the cluster to add this node, if it is to join one. @returns stops asking */
function joinCluster(
  { nodeId: id }: Config,
  { clock, logger: log, addresses: { raftBind }, peers }: AgentContext,
  { node, join }: AgentNode,
): () => void {
  if (join === null) return () => {}
  const { via: agents, voter } = join
  const send = peers.sendToAgent ?? sendToOperatorPort
  return startJoining({ id, raftBind, voter, agents, node, clock, log, send })
}

function stopOnSignal(
  { clock, logger }: Pick<AgentContext, 'clock' | 'logger'>,
  stop: () => Promise<void>,
): void {
  let isStopping = false
  const onSignal = async (signal: string): Promise<void> => {
    if (isStopping) return
    isStopping = true
    logger.info({ signal }, 'stopping')
    clock.after(STOP_TIMEOUT_MS, () => {
      logger.warn('stopping took too long and was cut short; no acknowledged write is lost')
      process.exit(1)
    })
    await stop()
    logger.info('stopped')
    process.exit(0)
  }
  process.on('SIGTERM', signal => void onSignal(signal))
  process.on('SIGINT', signal => void onSignal(signal))
}

/** The addresses of this node, which it sends to its peers. */
function ownAddresses({ nodes, nodeId }: Config): NodeAddresses {
  const own = nodes.find(node => node.id === nodeId)
  if (own === undefined) throw new Error(`node_id ${nodeId} is not in nodes`)
  const { address, raftBind, gateway } = own
  return { address, raftBind, gateway }
}
