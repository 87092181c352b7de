/** Starts this agent as an edge. It needs nothing but its own disk for that. */

import { type KeyObject, randomBytes } from 'node:crypto'
import { createRepair } from '../cluster/repair/repair.ts'
import { newestSetAside } from '../cluster/repair/set-aside.ts'
import { clusterClock } from '../lib/os/cluster-clock.ts'
import { publicKeyText } from '../lib/os/key-pairs.ts'
import { temporaryDirectory } from '../lib/os/temporary-directory.ts'
import { sendToOperatorPort } from '../platform/agent-client.ts'
import { withoutKeyQueries } from '../platform/http/exchange.ts'
import type { Config } from '../platform/settings/config.ts'
import { failedEntryOf } from '../sdk/engine/state-machine.ts'
import { type EdgeOptions, startEdge } from '../server/edges/edge.ts'
import { readTreeKey } from '../server/edges/roster/keys.ts'
import { createStateMachine } from '../store/engines/registry.ts'
import { systemDisk } from '../store/log/disk.ts'
import { MemoryLogStore } from '../store/log/memory-log-store.ts'
import { type EdgeFiles, openEdgeFiles, recordFailedEntry } from './edge-files.ts'
import { startForwarding } from './peer-connections.ts'
import { errorMessage, fatalExit, version } from './process.ts'
import type { Process, RunningNode } from './running-node.ts'
import { watchDiskSpace } from './storage.ts'

export async function startAsEdge(config: Config, running: Process): Promise<RunningNode> {
  const { clock, logger } = running
  const { inMemory, raftDir } = config
  process.on('SIGHUP', () => logger.info('SIGHUP: an edge has no credentials to reload'))
  const key = readTreeKey(config.tree.keyFile)
  const files = inMemory ? null : await openEdgeFiles(raftDir, publicKeyText(key), logger)
  const upkeep = () => void keepUp().catch(error => logger.warn({}, errorMessage(error)))
  const options = { ...(await optionsOf(config, running, key, files)), onData: upkeep }
  const { edge, node, machine: engine, http } = await startRepairing(config, options)
  const { store, links, ledger, roster } = edge
  let saved = files?.dataAt ?? 0
  const keepUp = async (): Promise<void> => {
    const { needsSnapshot, appliedIndex } = node.status()
    await store.upkeep()
    // Before the first time, a part of the data would later pass for all of it.
    const index = store.durableIndex
    if (needsSnapshot || index === saved || (saved === 0 && index < appliedIndex)) return
    saved = index
    await files?.save(index, edge.feed.voters())
  }
  const stopUpkeep = clock.every(config.snapshot.intervalSec * 1000, upkeep)
  return {
    core: {
      node,
      clientNode: node,
      engine,
      ledger,
      roster,
      identity: options.identity,
      lastRepair: inMemory ? '' : await newestSetAside(systemDisk, raftDir),
      log: new MemoryLogStore(),
      logReader: { needsAfter: null },
      // Notices are for members. An edge has `tree.notices`.
      peers: { send: links.send, reloadCredentials() {}, notify() {}, onNotice() {} },
      tree: links.tree,
      edge: { key },
      quarantine: new AbortController().signal,
    },
    http,
    forwarder: await startForwarding(config, edge.node, {
      // After a restart nginx may still remember the leader. If it gets no stream, it asks again, and this agent refuses the write.
      openStream: (to, onStream) =>
        config.tree.writes ? links.openStream(to, onStream) : onStream(null),
    }),
    serve: server => links.attachHttp(server),
    resign: null,
    leave: async () => stopUpkeep(),
    finish: async () => edge.node.stopAwaitingLeader(),
    stop: edge.stop,
  }
}

/** Starts the edge. If its state machine is damaged, sets it aside and tries again, as the setting `repair` allows. */
async function startRepairing(config: Config, options: EdgeOptions) {
  const { clock, logger: log, identity, inMemory, directory } = options
  const repair = inMemory ? null : createRepair(config, { clock, log, ask: sendToOperatorPort })
  for (;;) {
    await repair?.beforeStart()
    const engine = await createStateMachine(config.machine, {
      directory: inMemory ? null : directory,
    })
    try {
      if (engine.kind === 'keys') {
        const edge = await startEdge(engine, options)
        return { edge, machine: engine, node: edge.node, http: { changeFeed: engine.changes } }
      }
      const edge = await startEdge(engine, options)
      const { name, routes } = engine
      const engineRoutes = { name, routes, query: (query: Uint8Array) => edge.node.query(query) }
      return {
        edge,
        machine: engine,
        node: withoutKeyQueries(edge.node),
        http: { engine: engineRoutes },
      }
    } catch (error) {
      if (repair === null) throw error
      await repair.afterFailedStart(error, { identity, stateMachine: engine.stateMachine })
    }
  }
}

async function optionsOf(
  config: Config,
  running: Process,
  key: KeyObject,
  files: EdgeFiles | null,
): Promise<EdgeOptions> {
  const { inMemory, raftDir, leaderWaitMs, skippedEntries, tree } = config
  const keep = { bytes: tree.keepBytes, ms: tree.keepMs }
  const exit = fatalExit(config, { logger: running.logger, version })
  const disk = inMemory ? null : watchDiskSpace([raftDir], running, 'this edge takes no entries')
  await disk?.check()
  // In memory it is new for each process, so that nginx's copy of the keys is not continued.
  const incarnation = inMemory ? randomBytes(16).toString('hex') : publicKeyText(key)
  return {
    ...running,
    clusterClock,
    key,
    inMemory,
    leaderWaitMs,
    skippedEntries,
    identity: { clusterId: config.clusterName, nodeId: config.nodeId, incarnation },
    directory: inMemory ? temporaryDirectory() : raftDir,
    address: config.nodes[0]?.address ?? '',
    firstVoters: (tree.voters ?? []).map(({ id, ...voter }) => ({ name: id, ...voter })),
    feeds: tree.feed && { listen: tree.feed.listen, childrenMax: tree.childrenMax, keep },
    seed: randomBytes(4).readUInt32LE(),
    dataAt: files?.dataAt ?? null,
    lastVoters: files?.lastVoters ?? [],
    failedEntry: files?.failedEntry ?? null,
    whyNoRoom: () =>
      disk?.isLow ? `the disk of ${raftDir} is nearly full: free some space` : null,
    onFatal(error) {
      const index = inMemory ? null : failedEntryOf(error)
      if (index !== null) recordFailedEntry(raftDir, { index, problem: errorMessage(error) })
      exit(error, null)
    },
  }
}
