/**
 * The feature that serves the routes for membership and leadership, and the status, health and
 * metrics of this node. It also records changes of the members in the history. It needs the roster
 * (`EdgeLookup`), the list of edges, so that no new member gets the name of an edge.
 */

import { z } from 'zod'
import { untilStopping } from '../../platform/feature.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { restoredIndex } from '../../platform/restored.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Agent, Feature } from '../../server/feature.ts'
import { NOTICE } from '../../store/api/notices.ts'
import { startRecordingMemberChanges } from './member-history.ts'
import { type EdgeLookup, MEMBER_ROUTES } from './member-routes.ts'
import { MEMBER_STATUS_ROUTE, STATUS_ROUTES } from './status-routes.ts'

export const CLUSTER: Feature<EdgeLookup, EdgeLookup> = {
  routes: [...STATUS_ROUTES, MEMBER_STATUS_ROUTE, ...MEMBER_ROUTES],
  start(agent, roster) {
    // Only the key-value engine has a history.
    if (agent.engine.kind === 'keys') startRecordingMemberChanges(agent)
    return roster
  },
}

/** Adds the field `cluster` to `/status`, by which `raft-nginx status` recognizes a node of another cluster. */
export const CLUSTER_NAME = {
  routes: [],
  start: agent => agent,
  status: {
    field: 'cluster',
    schema: z
      .object({
        name: z.string(),
        restoredAt: z.int().describe('The first log index after a restore; 0 without one.'),
      })
      .nullable()
      .describe('Null if the request came through nginx.'),
    of: ({ identity, node }, { incoming }) =>
      cameThroughGateway(incoming)
        ? null
        : { name: identity.clusterId, restoredAt: restoredIndex(node.status()) },
  },
} satisfies Feature<Agent>

// In a cluster of the SQL engine, each member tells the leader its version of SQLite. Two versions may compute differently, so the
// leader has the nodes compare what each write changes, unless it knows that all have its own version.

const ANNOUNCE_MS = 1_000
/** A member that is silent for longer may come back with another version, and then applies the writes that it has missed. */
const VALID_MS = 3_000

export const SQLITE_VERSIONS = {
  routes: [],
  start(agent: Agent): { readonly version: string } | null {
    const { engine, clock, node, peers, roster } = agent
    if (engine.kind !== 'other' || engine.sql === undefined) return null
    const { sql } = engine
    const own = Buffer.concat([Buffer.of(NOTICE.sqliteVersion), Buffer.from(sql.sqliteVersion)])
    /** When each member has last announced this node's version. */
    const sameAt = new Map<NodeId, number>()
    peers.onNotice((from, notice) => {
      if (notice[0] !== NOTICE.sqliteVersion) return
      if (own.equals(notice)) sameAt.set(from, clock.now())
      else sameAt.delete(from)
    })
    sql.mayBeMixed = () => {
      const { id: self, members } = node.status()
      const since = clock.now() - VALID_MS
      const isInDoubt = (id: NodeId): boolean => (sameAt.get(id) ?? since) <= since
      // Edges do not announce their versions.
      return roster.size > 0 || members.some(({ id }) => id !== self && isInDoubt(id))
    }
    const announce = (): void => {
      const { id, leader } = node.status()
      if (leader !== null && leader !== id) peers.notify(leader, own)
    }
    if (agent.edge === null) untilStopping(agent, clock.every(ANNOUNCE_MS, announce))
    return { version: sql.sqliteVersion }
  },
  status: {
    field: 'sqlite',
    schema: z
      .object({ version: z.string() })
      .nullable()
      .describe('The version of SQLite on this node. Null unless the cluster has the SQL engine.'),
    of: sqlite => sqlite,
  },
} satisfies Feature<{ readonly version: string }>
