/**
 * The words with which `raft-nginx status` and the web page describe the edges: the kinds of
 * trouble, and the one-line summary. This file imports no zod schema, so that the page does not
 * have to load zod.
 */

import { thousands } from '../../lib/pure/format.ts'
import type { EdgeFleet } from './commands.ts'
import type { Fleet } from './fleet-types.ts'

export const EDGES_PATH = '/v1/fleet/edges'

/**
 * The kinds of trouble that an edge can have, the worst first, with the words that users see. An
 * edge is `off` if it does not respond, and `cannot-follow` if it does not follow the log.
 */
export const TROUBLES = {
  off: 'off',
  'cannot-follow': 'cannot follow',
  nginx: 'nginx in trouble',
  rules: 'rules in trouble',
  behind: 'behind',
  host: 'host in trouble',
  'old-version': 'old version',
} as const

export type Trouble = keyof typeof TROUBLES
export const TROUBLE_NAMES = Object.keys(TROUBLES) as [Trouble, ...Trouble[]]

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
