/**
 * Keeps the addresses of the other members in `known-members.json`, beside the CA's key and so
 * outside the data directory.
 *
 * The configuration that `raft-nginx init` writes lists only one node. If that node lost its data
 * directory, it would form a second, empty cluster and accept writes. With this file, the node asks
 * to join the other members instead. Each new data directory gets a new id, its "incarnation". The
 * file records the first incarnation, so the node notices that its data directory is a new one.
 */

import { dirname, join } from 'node:path'
import { z } from 'zod'
import { readIfExists, replaceDurably } from '../../lib/os/files.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Identity } from '../../raft/types.ts'

const knownMembers = z.object({
  cluster: z.string(),
  /** The incarnation of this node's first data directory. */
  incarnation: z.string(),
  addresses: z.array(z.string()),
})

/**
 * Returns the setting `join`: the addresses (`via`) at which this node asks to become a member, and
 * whether it wants to vote. For a node whose data directory was replaced, it adds the members that
 * the node knew last.
 */
export async function effectiveJoinSetting(
  config: Config,
  { incarnation }: Identity,
): Promise<Config['join']> {
  const known = await readKnownMembers(config)
  if (!known?.addresses.length || known.incarnation === incarnation) return config.join
  const { via = [], voter = true } = config.join ?? {}
  return { via: [...new Set([...known.addresses, ...via])], voter }
}

/** Returns the addresses of the other members, as far as the files of this host know them. */
export async function knownAddresses(config: Config): Promise<string[]> {
  const listed = config.nodes.filter(({ id }) => id !== config.nodeId).map(({ address }) => address)
  const known = (await readKnownMembers(config))?.addresses
  return [...new Set(known ?? [...listed, ...(config.join?.via ?? [])])]
}

/** Writes the addresses to the file. The incarnation that the file already has is kept. */
export async function rememberMembers(
  config: Config,
  identity: Identity,
  addresses: readonly string[],
): Promise<void> {
  const file = knownMembersPath(config)
  if (file === null) return
  const { incarnation } = (await readKnownMembers(config)) ?? identity
  const known = { cluster: config.clusterName, incarnation, addresses }
  await replaceDurably(file, `${JSON.stringify(known)}\n`)
}

/**
 * Returns the file's path, or null if this node keeps no such file: it has no `peer_tls.ca_key`,
 * its configuration lists other nodes, or it runs in memory.
 */
function knownMembersPath({ caKey, nodes, inMemory }: Config): string | null {
  if (caKey === undefined || nodes.length > 1 || inMemory) return null
  return join(dirname(caKey), 'known-members.json')
}

async function readKnownMembers(config: Config): Promise<z.infer<typeof knownMembers> | null> {
  const file = knownMembersPath(config)
  const bytes = file === null ? null : await readIfExists(file)
  if (bytes === null) return null
  const known = parsedOrNull(() => knownMembers.parse(JSON.parse(Buffer.from(bytes).toString())))
  if (known === null) {
    throw new Error(
      `${file} is damaged: delete it. If raft_dir was emptied too, also set "join" in ${config.file}`,
    )
  }
  return known.cluster === config.clusterName ? known : null
}
