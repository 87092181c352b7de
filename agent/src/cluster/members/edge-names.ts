/**
 * Checks that a new Raft member does not have the name of an edge (a gateway that is not a member).
 * The routes that add members call this check. Names must be unique among members and edges,
 * because labels and `raft-nginx remove` identify a host by its name alone.
 */

import { type Refusal, refuse } from '../../platform/http/reply.ts'
import type { Roster } from '../../server/edges/roster/roster.ts'

/** Looks up an edge by its name in the roster, the list of the cluster's edges. */
export type EdgeLookup = Pick<Roster, 'get'>

/** Refuses a new member with the name of an edge. */
export function refuseEdgeName(
  edges: EdgeLookup | null,
  { id }: { readonly id: string },
): Refusal | null {
  const detail = `${id} is the name of an edge. If this node replaces it, first run: raft-nginx remove ${id}`
  return edges?.get(id) ? refuse(409, 'BAD_CHANGE', detail) : null
}
