/** How the agents of a local cluster authenticate each other. */

import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { replaceDurablySync } from '../../agent/src/lib/os/files.ts'
import { buildOf } from './builds.ts'
import { type NodePlace, type Place, ROOT, savedPlace } from './layout.ts'
import type { Answer, Probe } from './probe.ts'

const PROGRAM = join(ROOT, 'agent/dist/cli/raft-nginx.js')

/** Directory of a cluster's certificates. */
export function certificateDirectory({
  directory,
  shape,
}: Pick<Place, 'directory' | 'shape'>): string {
  return join(directory, `tls-${shape.clusterName}`)
}

/** Settings for the authentication of this node. Missing certificates and secrets are created. */
export function peerSettings(place: Place, node: NodePlace): Record<string, unknown> {
  const { directory, shape } = place
  switch (shape.peers) {
    case 'tls': {
      const tls = certificateDirectory(place)
      const file = (name: string) => join(tls, name)
      if (!existsSync(file(`${node.id}.pem`))) makeCertificate(place, node)
      const cert = file(`${node.id}.pem`)
      const key = file(`${node.id}.key`)
      return { peer_tls: { ca: file('ca.pem'), cert, key } }
    }
    case 'secret': {
      const file = join(directory, 'peer-secret')
      const secret = randomBytes(33).toString('base64')
      if (!existsSync(file)) replaceDurablySync(file, `${secret}\n`)
      return { peer_secret_file: file }
    }
    default:
      // The network of the namespaces cannot be reached from outside this host.
      return shape.network === null ? {} : { peer_insecure: true }
  }
}

/**
 * A request on the agents' encrypted port, in the name of the node: for a cluster that requires tokens.
 * @returns null without a response, or if the agents do not authenticate each other
 */
export async function askAsNode(
  node: NodePlace,
  path: string,
  { method = 'GET', body = '', timeoutMs }: Probe,
): Promise<Answer | null> {
  const { configOrNull, sendAsNode } = await import('../../agent/src/cli/local-agent.ts')
  const config = configOrNull(node.configFile)
  if (config === null) return null
  const raftBind = config.transport.listen
  const request = { method, path, signal: AbortSignal.timeout(timeoutMs) }
  const sent = sendAsNode(config)?.({ address: raftBind, raftBind }, request, body)
  return (await sent?.catch(() => null)) ?? null
}

/** Agents send the key for certificates over encrypted connections only. Without those, they share one file. */
export function sharedKeyFile(node: NodePlace): Record<string, string> {
  const directory = dirname(node.directory)
  const file = join(directory, 'certificates.key')
  const peers = savedPlace(directory)?.shape.peers
  // A restore may have given the cluster its secret; the key file of the backup still counts.
  const isShared = peers === 'open' || (peers === 'secret' && existsSync(file))
  // Older builds do not have the setting.
  return isShared && buildOf(node) === ROOT ? { RAFT_NGINX_CERTIFICATES__KEY_FILE: file } : {}
}

function makeCertificate(place: Place, { id }: NodePlace): void {
  const cluster = ['--cluster-name', place.shape.clusterName]
  const args = ['tls', 'init', '--dir', certificateDirectory(place), ...cluster, '--nodes', id]
  const ran = spawnSync(process.execPath, [PROGRAM, ...args], { encoding: 'utf8' })
  if (ran.status !== 0) throw new Error(`cannot create a certificate for ${id}: ${ran.stderr}`)
}
