/** The agent that is installed on this host, as commands find it. */

import { messageOf } from '../lib/pure/error-message.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendToPeerPort } from '../platform/agent-client.ts'
import { type Config, readConfig } from '../platform/settings/config.ts'
import { readCredentials } from '../store/peers/credentials.ts'
import { TlsConnector } from '../store/peers/tls-connector.ts'
import { failure } from './command-error.ts'

/** @throws CommandError with all errors of the file */
export function requireConfig(file: string): Config {
  const result = readConfig({ file, env: {}, overrides: {} })
  if (result.kind === 'faults') throw failure(result.faults.join('\n'))
  return result.config
}

/** Null if there is no valid file that this user can read. */
export function configOrNull(file: string): Config | null {
  return parsedOrNull(() => requireConfig(file))
}

/** Where this host reaches a listener: by loopback if that listens on all interfaces. */
export function localAddress(listen: string): string {
  return listen.replace(/^(?:0\.0\.0\.0)?:/, '127.0.0.1:').replace(/^\[::\]/, '[::1]')
}

/** Sends requests to the agents' encrypted port in the name of this node. Null if this user cannot read its key. */
export function sendAsNode({ peers, clusterName: clusterId, nodeId }: Config): SendToAgent | null {
  const owner = { clusterId, nodeId }
  const credentials = peers && parsedOrNull(() => readCredentials(peers, owner))
  return credentials && sendToPeerPort(new TlsConnector(credentials, owner), [])
}

/** Why an agent cannot start with the `peer_tls` of its configuration; null if it can. */
export function certificateProblem({ peers, clusterName, nodeId }: Config): string | null {
  if (peers?.kind !== 'certificates') return null
  try {
    readCredentials(peers, { clusterId: clusterName, nodeId })
    return null
  } catch (error) {
    return messageOf(error)
  }
}
