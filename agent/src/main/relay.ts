/**
 * The relay process of one host: `raft-nginx relay --config FILE`, or `node agent/dist/relay.js --config FILE`. It uses the
 * agent's configuration and credentials. `server/relay/relay-server.ts` explains what it does.
 */
import { setDefaultResultOrder } from 'node:dns'
import { unwatchFile, watchFile } from 'node:fs'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { SystemClock } from '../lib/os/clock.ts'
import { createFilesPrivately } from '../lib/os/files.ts'
import { keepHeapSmall } from '../lib/os/heap-growth.ts'
import { isSmallHost } from '../lib/os/host-memory.ts'
import { parseHostPort, relaySocketPath } from '../lib/os/sockets.ts'
import { VisitorSocket } from '../lib/os/visitor-socket.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { type Config, readConfig } from '../platform/settings/config.ts'
import { isEdge } from '../platform/settings/tree.ts'
import { type AgentLink, authenticatedLink, plainLink } from '../server/relay/agent-link.ts'
import {
  type KnownMember,
  type MemberFile,
  memberFileOf,
  readMemberFile,
} from '../server/relay/member-file.ts'
import { type Relay, startRelay } from '../server/relay/relay-server.ts'
import { type CredentialOwner, readCredentials } from '../store/peers/credentials.ts'
import { HTTP_STREAM } from '../store/peers/stream.ts'
import { StreamPool } from '../store/peers/stream-pool.ts'
import { TlsConnector } from '../store/peers/tls-connector.ts'
import { agentLogger } from './agent-logger.ts'

const WATCH_MS = 1_000
const IDLE_MS = 86_400_000

createFilesPrivately()
if (isSmallHost()) keepHeapSmall()
// Agents listen on the first address of a name, in this order.
setDefaultResultOrder('ipv4first')
const initial = initialConfig()
const logger = agentLogger(initial).child({ process: 'relay' })
if (isEdge(initial)) standIdle()
else void run().catch(fail)

/** An edge reaches the core through its agent only. A container starts a relay all the same, and takes its end for a failure. */
function standIdle(): void {
  logger.info({}, 'an edge has no relay: nginx waits for the agent while that restarts')
  setInterval(() => {}, IDLE_MS)
  const stop = () => process.exit(0)
  process
    .on('SIGHUP', () => {})
    .on('SIGTERM', stop)
    .on('SIGINT', stop)
}

async function run(): Promise<void> {
  let prepared = prepareRelay(relaySettingsOf(initial))
  /** Reloads and the stop are chained to this, so that they never overlap. */
  let running = prepared.start()
  const watch = () => {
    for (const file of prepared.files) watchFile(file, { interval: WATCH_MS }, reload)
  }
  const reload = () => {
    const next = reread(prepared)
    if (next === prepared) return
    for (const file of prepared.files) unwatchFile(file)
    prepared = next
    watch()
    running = running.then(relay => relay.close()).then(next.start)
    running.catch(fail)
  }
  const stop = () => {
    running = running.then(relay => relay.close()).then(() => process.exit(0), fail)
  }
  watch()
  process.on('SIGHUP', reload).on('SIGTERM', stop).on('SIGINT', stop)
  await running
}

/** Reads configuration and credentials again. @returns another relay if settings have changed that need one */
function reread(current: PreparedRelay): PreparedRelay {
  try {
    const settings = relaySettingsOf(configIn(initial.file))
    if (!isDeepStrictEqual(settings, current.settings)) return prepareRelay(settings)
  } catch (error) {
    logger.error(
      {},
      `cannot reload the configuration, so the old configuration stays in use: ${messageOf(error)}`,
    )
  }
  current.reloadCredentials()
  return current
}

/** @throws Error with all faults of the configuration */
function configIn(file: string): Config {
  const result = readConfig({ file, env: process.env, overrides: {} })
  if (result.kind === 'faults') throw new Error(result.faults.join('\n'))
  return result.config
}

function initialConfig(): Config {
  try {
    const { config: file } = parseArgs({ options: { config: { type: 'string' } } }).values
    if (file === undefined) throw new Error('usage: raft-nginx relay --config FILE')
    const config = configIn(file)
    relaySettingsOf(config)
    return config
  } catch (error) {
    process.stderr.write(`${messageOf(error)}\n`)
    return process.exit(2)
  }
}

function fail(error: unknown): never {
  logger.fatal({ err: error }, `cannot relay: ${messageOf(error)}`)
  return process.exit(1)
}

/** The part of the configuration that the relay uses. */
interface RelaySettings extends Pick<Config, 'file' | 'nodes' | 'peers'> {
  readonly owner: CredentialOwner
  /** the setting `server.socket` */
  readonly agentSocket: string
  readonly mode: number
  readonly memberFile: MemberFile
}

/** @throws Error for the operator if this node has no nginx */
function relaySettingsOf(config: Config): RelaySettings {
  const { file, nodes, peers, server, clusterName: clusterId, nodeId } = config
  if (server.socket === null) {
    throw new Error(
      `${file}: server.socket is not set. Set it: the relay derives the path of its own socket from that setting`,
    )
  }
  const socket = { agentSocket: server.socket, mode: server.socketMode }
  const owner = { clusterId, nodeId }
  return { file, nodes, peers, owner, ...socket, memberFile: memberFileOf(config) }
}

interface PreparedRelay {
  readonly settings: RelaySettings
  /** configuration and credentials */
  readonly files: readonly string[]
  start(): Promise<Relay>
  /** If the new credentials are invalid, the current ones stay in use. */
  reloadCredentials(): void
}

/** @throws Error for the operator if the credentials are invalid */
function prepareRelay(settings: RelaySettings): PreparedRelay {
  const { file, peers, owner, agentSocket, mode } = settings
  const path = relaySocketPath(agentSocket)
  const visitorSocket = new VisitorSocket(agentSocket)
  const connector = peers && new TlsConnector(readCredentials(peers, owner), owner)
  const linkTo = (member: KnownMember) =>
    connector === null ? plainLink(member) : peerLink(member, connector)
  return {
    settings,
    files: [file, ...credentialPaths(peers)],
    async start() {
      const members = memberSource(settings)
      const relay = await startRelay({ path, mode, visitorSocket, logger, linkTo, members })
      logger.info({ socket: path, peers: peers?.kind ?? 'unproven' }, 'standing by')
      return relay
    },
    reloadCredentials() {
      if (peers === null) return
      try {
        connector?.replaceCredentials(readCredentials(peers, owner))
        logger.info({}, 'reloaded the credentials for peers')
      } catch (error) {
        logger.error(
          {},
          `cannot reload the credentials for peers, so the old credentials stay in use: ${messageOf(error)}`,
        )
      }
    },
  }
}

function credentialPaths(peers: Config['peers']): readonly string[] {
  if (peers === null) return []
  return peers.kind === 'secret' ? [peers.file] : [peers.ca, peers.cert, peers.key]
}

/** The configuration may list nodes that were removed since. It may also know better where a member has moved. */
function memberSource({ memberFile, nodes }: RelaySettings): () => Promise<readonly KnownMember[]> {
  let listed: readonly KnownMember[] = nodes
  return async () => {
    // The last list outlives the loss of the agent's disk.
    listed = (await readMemberFile(memberFile)) ?? listed
    return [...listed, ...nodes.filter(node => listed.some(({ id }) => id === node.id))]
  }
}

function peerLink(member: KnownMember, connector: TlsConnector): AgentLink {
  const pool = new StreamPool({
    connector,
    clock: new SystemClock(),
    addressOf: () => parseHostPort(member.raftBind),
    log: (level, line) => logger[level]({}, line),
  })
  return authenticatedLink({
    open: isOfMember =>
      new Promise(resolve => pool.openStream(member.id, resolve, isOfMember ? HTTP_STREAM : '')),
    close: () => pool.close(),
  })
}
