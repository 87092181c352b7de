/** Members and edges share their names, since labels and `remove` go by the name alone. */

import type { Roster } from '../../edges/roster/roster.ts'
import { type Refusal, refuse } from '../../http/reply.ts'

export type Names = Pick<Roster, 'get'>

/** Refuses a new member with the name of an edge. */
export function checkName(edges: Names | null, { id }: { readonly id: string }): Refusal | null {
  const detail = `${id} is the name of an edge. If this node replaces it, first run: raft-nginx remove ${id}`
  return edges?.get(id) ? refuse(409, 'BAD_CHANGE', detail) : null
}
