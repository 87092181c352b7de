/** The settings for edges: those of an edge itself, and those of a voter that feeds edges. */

import { resolve } from 'node:path'
import { z } from 'zod'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import { flag, listenAddress, nodeName, path, remoteAddress, whole } from './values.ts'

export const FEED_PORT = 8187

const voter = z.strictObject({
  id: nodeName.describe('Name of the voter.'),
  address: remoteAddress.describe('host:port on which it feeds edges, as this edge reaches it.'),
  key: z
    .string()
    .regex(/^[\w-]{43}$/, 'must be an Ed25519 public key: 32 bytes in base64url')
    .describe('Its public feed key.'),
})

export const tree = z.strictObject({
  voters: z
    .array(voter)
    .min(1)
    .max(100)
    .optional()
    .describe(
      'Makes this node an edge: the voters that it believes until it has the data of the cluster. Written by `raft-nginx join`. Default: this node is a member.',
    ),
  key_file: path
    .optional()
    .describe(
      'On an edge: PEM file with the private key by which it proves who it is, mode 600. Default: tree.key beside this file.',
    ),
  address: remoteAddress
    .optional()
    .describe(
      'host:port on which this node feeds edges, as they reach it. Default: on a voter, port 8187 of the host in raft_bind; an edge feeds nobody and opens no port.',
    ),
  listen: listenAddress
    .optional()
    .describe(
      'host:port or :port on which to accept edges. Default: tree.address; on a voter with transport.address, its host. Set it if that address does not exist on this host.',
    ),
  children_max: whole(1, 10_000)
    .default(32)
    .describe('Number of edges that this node feeds before it names other parents to new ones.'),
  writes: flag
    .default(true)
    .describe('On an edge: whether writes travel up. With false they get 403 READ_ONLY.'),
  keep_mb: whole(1, 1e6)
    .default(256)
    .describe(
      'On an edge that feeds: disk space for applied log entries, MiB. A child that missed more needs a snapshot.',
    ),
  keep_days: whole(1, 3_650).default(7).describe('Days for which it keeps them at most.'),
})

/** A voter as an edge knows it. */
export interface KnownVoter {
  readonly id: NodeId
  /** `host:port` of its feed port */
  readonly address: string
  /** Ed25519 public key, 32 bytes in base64url */
  readonly key: string
}

export interface TreeConfig {
  /** Null: this node is a member. Otherwise it is an edge, which believes these voters at first. */
  readonly voters: readonly KnownVoter[] | null
  /** PKCS #8 in PEM. Only an edge has this file. */
  readonly keyFile: string
  /** Where children reach this node, and where it listens, each `host:port`. Null: an edge that feeds nobody. */
  readonly feed: { readonly address: string; readonly listen: string } | null
  readonly childrenMax: number
  readonly writes: boolean
  readonly keepBytes: number
  readonly keepMs: number
}

/** Whether this node is an edge: a gateway that follows the log and is no member of Raft. */
export function isEdge(config: { readonly tree: TreeConfig }): boolean {
  return config.tree.voters !== null
}

interface Surroundings {
  /** of the configuration file */
  readonly directory: string
  readonly raftBind: string
  readonly raftListen: string
}

export function treeConfig(given: z.infer<typeof tree>, around: Surroundings): TreeConfig {
  return {
    voters: given.voters?.map(each => ({ ...each, id: asNodeId(each.id) })) ?? null,
    keyFile: resolve(around.directory, given.key_file ?? 'tree.key'),
    feed: feedAddresses(given, around),
    childrenMax: given.children_max,
    writes: given.writes,
    keepBytes: given.keep_mb * 1024 * 1024,
    keepMs: given.keep_days * 86_400_000,
  }
}

function feedAddresses(
  { voters, address, listen }: z.infer<typeof tree>,
  { raftBind, raftListen }: Surroundings,
): TreeConfig['feed'] {
  if (voters !== undefined) return address ? { address, listen: listen ?? address } : null
  const own = address ?? withPort(raftBind, FEED_PORT)
  const port = parseHostPort(own)?.port ?? FEED_PORT
  return {
    address: own,
    listen: listen ?? (raftListen === raftBind ? own : withPort(raftListen, port)),
  }
}

function withPort(address: string, port: number): string {
  return address.replace(/\d+$/, String(port))
}
