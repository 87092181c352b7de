/** The agent that is installed on this host, as commands find it. */

import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { messageOf } from '../lib/pure/error-message.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendToPeerPort } from '../platform/agent-client.ts'
import { type Config, type ConfigResult, readConfig } from '../platform/settings/config.ts'
import { readCredentials } from '../store/peers/credentials.ts'
import { TlsConnector } from '../store/peers/tls-connector.ts'
import { failure } from './command-error.ts'
import type { ProcessIo } from './context.ts'

/** @throws CommandError with all errors of the file */
export function requireConfig(file: string): Config {
  return requireValid(readConfig({ file, env: {}, overrides: {} })).config
}

/** @throws CommandError with all errors of the configuration */
export function requireValid(result: ConfigResult): Extract<ConfigResult, { kind: 'config' }> {
  if (result.kind === 'faults') throw failure(result.faults.join('\n'))
  return result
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

/** Settings that an installation gives to the agent's service and not to its configuration file. */

const RAFT_DIR = 'RAFT_NGINX_RAFT_DIR'

/**
 * The environment of a command that works on an agent's files. On an installed host, `raft_dir` is only in the systemd
 * unit, so a restore without it would fill a directory that the agent does not read. The caller's own variable wins.
 * @param configFile the unit is only used if it starts an agent with this file
 */
export function agentEnvironment(configFile: string, env: ProcessIo['env']): ProcessIo['env'] {
  const file = resolve(configFile)
  // /etc/raft-nginx/agent.json → /etc/systemd/system/raft-nginx.service, also below the --root of an installation.
  // The unit of a package is in /usr/lib or /lib.
  const unit = ['..', '../../usr/lib', '../../lib']
    .map(folder => join(dirname(file), folder, 'systemd/system/raft-nginx.service'))
    .find(existsSync)
  if (env[RAFT_DIR] !== undefined || unit === undefined) return env
  const lines = readFileSync(unit, 'utf8').split('\n')
  const isItsAgent = lines.some(
    line => line.startsWith('ExecStart=') && line.endsWith(` --config ${file}`),
  )
  const start = `Environment=${RAFT_DIR}=`
  const setting = lines.find(line => line.startsWith(start))
  return isItsAgent && setting !== undefined
    ? { ...env, [RAFT_DIR]: setting.slice(start.length) }
    : env
}
