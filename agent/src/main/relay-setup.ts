/** Builds the relay from the agent's configuration: its socket, the members that it asks, and how it connects to them. */

import { SystemClock } from '../lib/os/clock.ts'
import { parseHostPort, relaySocketPath } from '../lib/os/sockets.ts'
import { VisitorSocket } from '../lib/os/visitor-socket.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { Logger } from '../lib/pure/logger.ts'
import type { Config } from '../platform/settings/config.ts'
import { type AgentLink, authenticatedLink, plainLink } from '../server/relay/agent-link.ts'
import { type KnownMember, type MemberFile, readMemberFile } from '../server/relay/member-file.ts'
import { type Relay, startRelay } from '../server/relay/relay-server.ts'
import { type CredentialOwner, readCredentials } from '../store/peers/credentials.ts'
import { HTTP_STREAM } from '../store/peers/stream.ts'
import { StreamPool } from '../store/peers/stream-pool.ts'
import { TlsConnector } from '../store/peers/tls-connector.ts'
import { memberFileOf } from './member-file-path.ts'

/** The part of the configuration that the relay uses. */
export interface RelaySettings extends Pick<Config, 'file' | 'nodes' | 'peers'> {
  readonly owner: CredentialOwner
  /** the setting `server.socket` */
  readonly agentSocket: string
  readonly mode: number
  readonly memberFile: MemberFile
}

/** @throws Error for the operator if this node has no nginx */
export function relaySettingsOf(config: Config): RelaySettings {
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

export interface PreparedRelay {
  readonly settings: RelaySettings
  /** configuration and credentials */
  readonly files: readonly string[]
  start(): Promise<Relay>
  /** If the new credentials are invalid, the current ones stay in use. */
  reloadCredentials(): void
}

/** @throws Error for the operator if the credentials are invalid */
export function prepareRelay(settings: RelaySettings, logger: Logger): PreparedRelay {
  const { file, peers, owner, agentSocket, mode } = settings
  const path = relaySocketPath(agentSocket)
  const visitorSocket = new VisitorSocket(agentSocket)
  const connector = peers && new TlsConnector(readCredentials(peers, owner), owner)
  const linkTo = (member: KnownMember) =>
    connector === null ? plainLink(member) : peerLink(member, connector, logger)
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

function peerLink(member: KnownMember, connector: TlsConnector, logger: Logger): AgentLink {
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
