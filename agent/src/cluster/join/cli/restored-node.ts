/**
 * Holds the helpers that `raft-nginx init --from BACKUP` needs beyond a plain `init`, to start a
 * new cluster with the data of a backup. The backup itself is read in backup/recovery.
 */
import { existsSync, readFileSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { usageError } from '../../../cli/command-error.ts'
import type { HostFile } from '../../../host/agent-files.ts'
import type { Host } from '../../../host/host.ts'
import { isPrivate } from '../../../host/own-server.ts'
import type { HostPort } from '../../../lib/os/sockets.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { DEFAULT_PORT } from './addresses.ts'
import { alreadyANodeError } from './new-node.ts'

/**
 * This file beside `agent.json` records the backup that the node was restored from. With it, `init`
 * tells a harmless repetition of the command from an attempt to restore over existing data.
 */
const ORIGIN_FILE = 'restored.json'

/** The values of `--from` and `--at`. */
export interface Origin {
  readonly from: string
  readonly at?: string | undefined
}

export const NEW_CLUSTER_NOTES = [
  'point the DNS names of your sites, your load balancer and your clients at the new hosts',
  'the cluster has a new CA: old members, join tokens and contexts do not work',
  'tokens and keys are as in the backup: repeat each "acl" command and each "rotate" that came later, or was under way',
]

export function originFile({ from, at }: Origin): HostFile {
  return { name: ORIGIN_FILE, content: `${JSON.stringify({ from, at })}\n`, rootOnly: true }
}

/** Refuses unless this node was restored with the same `--from` and `--at`. */
export function requireSameOrigin(config: Config, origin: Origin): void {
  const file = join(dirname(config.file), ORIGIN_FILE)
  if (existsSync(file) && readFileSync(file, 'utf8') === originFile(origin).content) return
  throw alreadyANodeError(config, 'has its own data; a restore needs an empty host')
}

/**
 * Returns the directory for temporary files. It is beside the data directory, since /tmp is often
 * small and in memory.
 */
export function scratchDirectoryOf({ dryRun, places }: Host): string {
  const parent = dirname(places.data)
  return dryRun || !existsSync(parent) ? tmpdir() : parent
}

/**
 * Returns the default of `--address`: this host's private IPv4 address.
 * @throws CommandError unless the host has exactly one
 */
export function onlyPrivateAddress(): HostPort {
  const all = Object.values(networkInterfaces()).flatMap(addresses => addresses ?? [])
  const external = all.filter(({ internal, family }) => !internal && family === 'IPv4')
  const [only, ...others] = external.map(({ address }) => address).filter(isPrivate)
  if (only !== undefined && others.length === 0) return { host: only, port: DEFAULT_PORT }
  const choices =
    external.length === 0 ? '' : `; it has ${external.map(entry => entry.address).join(', ')}`
  throw usageError(`give --address, the address at which the other hosts reach this one${choices}`)
}
