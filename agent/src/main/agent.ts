/** Starts and stops the parts of an agent, in the order that `main.ts` describes. */

import { setMaxListeners } from 'node:events'
import { rm } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { operatorCertificateSource } from '../cluster/join/feature.ts'
import { optimizeEarly, whenStoreIsUsed } from '../lib/os/early-optimization.ts'
import { notedFilePath } from '../lib/os/sockets.ts'
import { prepareStop, type ServedMachines } from '../machines/agent/stop.ts'
import { AcknowledgedWrites } from '../platform/acknowledged-writes.ts'
import { sendToOperatorPort } from '../platform/agent-client.ts'
import { Gather } from '../platform/gather/gather.ts'
import type { Config } from '../platform/settings/config.ts'
import { isEdge } from '../platform/settings/tree.ts'
import type { Agent } from '../server/feature.ts'
import { HeartbeatFiles, type Leadership } from '../server/heartbeat-files.ts'
import { startHttp } from '../server/http/server.ts'
import { BUILT_IN_ENGINES } from '../store/api/built-in-names.ts'
import { catchUp, hasRelay } from './catch-up.ts'
import { accessOptionsOf } from './channel/access-options.ts'
import { SiteManagerChild } from './channel/site-manager-child.ts'
import { STOP_TIMEOUT_MS } from './channel/stop-timeout.ts'
import { startAsEdge } from './edge.ts'
import { startMember } from './member.ts'
import { surviveUsersErrors, version } from './process.ts'
import { collectProcessMetrics } from './process-metrics.ts'
import type { Process } from './running-node.ts'
import { SITE_MANAGER_OUTLINE } from './site-manager-outline.built.ts'
import { type Mounted, mountStore, startStore } from './store-features.ts'
import { memoryReadsStateOf, storeOffersOf } from './store-offers.ts'

/** Requests that are unanswered this long after the signal are given up. */
const FINISH_TIMEOUT_MS = 1_400

/** So that `/status` is complete from the first response on. A site manager that takes longer does not keep the store from serving. */
const SITE_MANAGER_START_MS = 3_000

export async function runAgent(config: Config, { clock, logger, reach }: Process): Promise<void> {
  if (!BUILT_IN_ENGINES.some(name => name === config.machine)) surviveUsersErrors(logger)
  const running = await (isEdge(config) ? startAsEdge : startMember)(config, {
    clock,
    logger,
    reach,
  })
  const { core, forwarder } = running
  collectProcessMetrics()
  const stopping = new AbortController()
  setMaxListeners(0, stopping.signal)
  const acknowledged = acknowledgedWritesOf(config, core)
  forwarder?.noteWritesIn(acknowledged)
  const gather = new Gather({
    self: config.nodeId,
    node: core.node,
    send: core.peers.send ?? sendToOperatorPort,
    tree: core.tree,
  })
  const agent: Omit<Agent, 'siteManager'> = {
    ...core,
    gather,
    acknowledged,
    config,
    version,
    clock,
    logger,
    stopping: stopping.signal,
  }
  const { mounted, machines } = await startHalves(agent)
  const lateSocket = (await hasRelay(config)) ? config.server.socket : null
  // The first port responds before `startHttp` returns, and may already report the agent as ready.
  const signalled = stopSignal()
  const http = await startHttp({
    ...running.http,
    ...mounted,
    node: core.clientNode,
    edge: core.edge && config.tree,
    edgesBelow: level => core.roster.namesBelow(level),
    ...accessOptionsOf(config),
    openApi: async () => (await import('./openapi.built.ts')).OPEN_API,
    acknowledged,
    forwardsWrites: forwarder !== null,
    server: lateSocket === null ? config.server : { ...config.server, socket: null },
    version,
    log: logger,
    sendToAgent: core.peers.send,
    operatorCertificate: operatorCertificateSource(config),
  })
  const showHeartbeatFiles = () => signsOf(agent, forwarder !== null)
  let heartbeatFiles = lateSocket === null ? showHeartbeatFiles() : null
  running.serve(http)
  logServing(agent)
  if (!isEdge(config)) whenStoreIsUsed(clock, () => core.node.status().appliedIndex, optimizeEarly)
  const prepare = async () => machines && prepareStop(machines, running.resign, logger)
  void stopAfter(signalled, { clock, logger }, prepare, async () => {
    stopping.abort()
    heartbeatFiles?.remove()
    const deadline = pause(FINISH_TIMEOUT_MS)
    await running.leave()
    const finished = [forwarder?.close(), http.close(), running.finish(FINISH_TIMEOUT_MS)]
    await Promise.race([Promise.all(finished), deadline])
    await Promise.race([Promise.all(mounted.features.map(feature => feature.close())), deadline])
    await running.stop()
  })
  if (lateSocket === null) return
  await catchUp(() => core.node.status())
  await http.openSocket(lateSocket)
  if (!stopping.signal.aborted) heartbeatFiles = showHeartbeatFiles()
}

interface Halves {
  readonly mounted: Mounted
  readonly machines: ServedMachines | null
}

async function startHalves(agent: Omit<Agent, 'siteManager'>): Promise<Halves> {
  if (agent.edge) {
    const { mountFeatures, startFeatures } = await import('./features.ts')
    const services = await startFeatures(agent)
    return { mounted: mountFeatures(services, true), machines: services.modules }
  }
  const siteManager = new SiteManagerChild(agent)
  const services = await startStore({ ...agent, siteManager })
  siteManager.start({
    offers: storeOffersOf(agent, services),
    memoryReadsState: () => memoryReadsStateOf(services),
  })
  await siteManager.firstStart(SITE_MANAGER_START_MS)
  return {
    mounted: mountStore(services, { features: siteManager.mount(SITE_MANAGER_OUTLINE) }, false),
    machines: services.modules,
  }
}

function acknowledgedWritesOf(
  { server, edge }: Config,
  { node }: Pick<Agent, 'node'>,
): AcknowledgedWrites | null {
  if (server.socket === null) return null
  const file = notedFilePath(server.socket)
  if (edge.socket !== null) return new AcknowledgedWrites(file, node)
  // Without edge reads the index in the file would never be updated.
  rm(file, () => {})
  return null
}

function signsOf(
  { config, node, edge, clock, logger }: Omit<Agent, 'siteManager'>,
  forwards: boolean,
): HeartbeatFiles | null {
  const { socket } = config.server
  const refusesWrites = edge !== null && !config.tree.writes
  const leadership = (): Leadership => {
    const { id, leader } = node.status()
    return { id, leader: refusesWrites ? null : leader, forwards }
  }
  return socket === null ? null : new HeartbeatFiles({ socket, leadership, clock, logger })
}

function logServing({
  config: { server, transport, peers },
  engine,
  edge,
  logger,
}: Omit<Agent, 'siteManager'>): void {
  const connections = edge
    ? { as: 'edge' }
    : { raft: transport.listen, peers: peers?.kind ?? 'unproven' }
  logger.info({ version, machine: engine.name, ...server, ...connections }, 'serving')
}

/** Resolves with the first SIGTERM or SIGINT. From this call on, neither ends the process by itself. */
function stopSignal(): Promise<string> {
  return new Promise(resolve => {
    for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => resolve(signal))
  })
}

async function stopAfter(
  signalled: Promise<string>,
  { clock, logger }: Pick<Process, 'clock' | 'logger'>,
  prepare: () => Promise<unknown>,
  stop: () => Promise<void>,
): Promise<void> {
  logger.info({ signal: await signalled }, 'stopping')
  await prepare()
  clock.after(STOP_TIMEOUT_MS, () => {
    logger.warn('stopping took too long and was cut short; no acknowledged write is lost')
    process.exit(1)
  })
  await stop()
  logger.info('stopped')
  process.exit(0)
}
