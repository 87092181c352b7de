/**
 * The agent process of one node: `node agent/dist/main.js --config FILE`.
 *
 * It starts its parts in this order:
 *
 * 1. the configuration (`config/`)
 * 2. the node, which repairs a damaged disk: a member's with Raft (`main/member.ts`), or an edge's (`main/edge.ts`)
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
import { isEdge } from './config/tree.ts'
import { reservedPrefixOf } from './features/config-sync/feature.ts'
import { operatorCertificateOf } from './features/enrolment/feature.ts'
import type { Agent } from './features/feature.ts'
import { HostUsers } from './http/host-users.ts'
import { startHttp } from './http/server.ts'
import { catchUp, hasRelay } from './main/catch-up.ts'
import { startAsEdge } from './main/edge.ts'
import { mountFeatures, startFeatures } from './main/features.ts'
import { startMember } from './main/member.ts'
import { configFromCommandLine, errorMessage, plannedCrash, version } from './main/process.ts'
import { collectProcessMetrics } from './main/process-metrics.ts'
import type { Process } from './main/running-node.ts'
import { SystemClock } from './os/clock.ts'
import { createFilesPrivately } from './os/files.ts'
import { letSmallHeapGrow } from './os/heap-growth.ts'
import { journalHooks } from './os/journal.ts'
import { operatorsFileOf } from './os/operators-file.ts'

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
  { logger, reach }: Pick<Process, 'logger' | 'reach'>,
): Promise<void> {
  const clock = new SystemClock()
  const running = await (isEdge(config) ? startAsEdge : startMember)(config, {
    clock,
    logger,
    reach,
  })
  const { core, forwarder } = running
  collectProcessMetrics()
  letSmallHeapGrow(clock)
  const stopping = new AbortController()
  setMaxListeners(0, stopping.signal)
  const agent: Agent = { ...core, config, version, clock, logger, stopping: stopping.signal }
  const mounted = mountFeatures(await startFeatures(agent), core.edge !== null)
  const lateSocket = (await hasRelay(config)) ? config.server.socket : null
  const http = await startHttp({
    ...running.http,
    ...mounted,
    node: core.clientNode,
    edge: core.edge && config.tree,
    startsSecure: config.secure,
    reservedPrefix: reservedPrefixOf(config),
    gatewayAccess: config.structure.gatewayAccess,
    hostUsers: new HostUsers(operatorsFileOf(config.file)),
    forwardsWrites: forwarder !== null,
    server: lateSocket === null ? config.server : { ...config.server, socket: null },
    limits: config.limits,
    version,
    log: logger,
    sendToAgent: core.peers.send,
    operatorCertificate: operatorCertificateOf(config),
    peerInsecure: config.peersOpen,
    allowedPages: config.allowedPages,
  })
  running.serve(http)
  logServing(agent)
  stopOnSignal({ clock, logger }, async () => {
    stopping.abort()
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
}

function logServing({ config: { server, transport, peers }, machine, edge, logger }: Agent): void {
  const connections = edge
    ? { as: 'edge' }
    : { raft: transport.listen, peers: peers?.kind ?? 'unproven' }
  logger.info({ version, machine: machine.name, ...server, ...connections }, 'serving')
}

function stopOnSignal(
  { clock, logger }: Pick<Process, 'clock' | 'logger'>,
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
