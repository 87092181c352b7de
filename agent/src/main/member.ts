/** Starts this agent as a member: its Raft node, its connections to the other members, and its part in the tree of edges. */

import { alsoInStreams, sendToOperatorPort, startJoining } from '../platform/agent-client.ts'
import { Ledger } from '../platform/ledger.ts'
import type { Config } from '../platform/settings/config.ts'
import { Roster } from '../server/edges/roster/roster.ts'
import type { EdgeLevel } from '../store/node/node-options.ts'
import { HTTP_STREAM } from '../store/peers/stream.ts'
import type { NodeAddresses } from '../store/peers/transport.ts'
import { type AgentContext, type AgentNode, startNode } from './agent-node.ts'
import { startMemberTree } from './member-tree.ts'
import { createPeerConnections, publishMembers, startForwarding } from './peer-connections.ts'
import type { Process, RunningNode } from './running-node.ts'
import { withLowDiskGuard } from './storage.ts'

/** Long enough for another member to take over, which needs a few round trips. */
const RESIGN_TIMEOUT_MS = 700

export async function startMember(config: Config, process: Process): Promise<RunningNode> {
  const quarantine = new AbortController()
  const peers = createPeerConnections(config, process)
  const edgeLevel: EdgeLevel = { read: null }
  const context = { ...process, addresses: ownAddresses(config), quarantine, peers, edgeLevel }
  const agent = await startNode(config, context)
  const { node: raftNode, http: ofMachine, storage, transport, logReader } = agent
  const { node, ...http } = ofMachine
  const { identity, lastRepair, log, configuredEngine: engine } = storage
  const ledger = new Ledger(node, listener => raftNode.onConfiguration(listener))
  const roster = new Roster({ engine, ledger })
  const tree = startMemberTree(config, context, { agent, ledger, roster })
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
  { clock, logger: log, addresses: { raftBind }, peers }: AgentContext,
  { node, join }: AgentNode,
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
