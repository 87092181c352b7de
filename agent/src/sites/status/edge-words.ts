/** How `raft-nginx status` and the web page sum up the edges. This file imports no zod schema, so that the page can use it. */

import { thousands } from '../../lib/pure/format.ts'
import type { EdgeFleet, Fleet } from './fleet-types.ts'

export const EDGES_PATH = '/v1/fleet/edges'

/** Returns a line such as `1,000 edges: 996 well, 2 off, 2 in trouble; version 1.2.0`. */
export function edgesSummary({ total, failure, off, troubled, versions }: EdgeFleet): string {
  const head = `${thousands(total)} ${total === 1 ? 'edge' : 'edges'}`
  if (failure !== '') return `${head}: ${failure}`

  const counts = Object.entries({ well: total - off - troubled, off, 'in trouble': troubled })
    .filter(([word, edges]) => edges > 0 || word === 'well')
    .map(([word, edges]) => `${thousands(edges)} ${word}`)

  const versionTexts = versions.map(({ version, edges }) =>
    versions.length === 1 ? version : `${version} (${thousands(edges)})`,
  )
  return `${head}: ${counts.join(', ')}${versionTexts.length > 0 ? `; version ${versionTexts.join(', ')}` : ''}`
}

/**
 * Whether the responding agent is an edge that reaches no member. Such an edge cannot tell what is
 * wrong with the members.
 */
export function isCutOff({ isEdge, members }: Pick<Fleet, 'isEdge' | 'members'>): boolean {
  // A member's `status` is null if the member does not respond.
  return isEdge === true && members.every(({ status }) => status === null)
}
