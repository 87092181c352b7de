/** The lines of `raft-nginx status` about the clients that were refused for lack of a token. */

import { harmlessLine } from '../../../lib/pure/harmless.ts'
import { refusedText, TOKEN_ADVICE } from '../../../types/token-advice.ts'
import type { MemberStatus } from './statuses.ts'

/** `--json` has the others. */
const SHOWN_MAX = 10

/** The latest first. */
export function refusedClientLines(nodes: readonly MemberStatus[]): string[] {
  const all = nodes
    .flatMap(({ id, status }) =>
      (status?.operators?.refusedClients ?? []).map(each => ({ ...each, id })),
    )
    .sort((a, b) => b.lastMs - a.lastMs)
  if (all.length === 0) return []
  const lines = all
    .slice(0, SHOWN_MAX)
    .map(each => `  ${each.client}: ${refusedText(each, `at ${each.id}`)}`)
  const more =
    all.length > SHOWN_MAX ? [`  and ${all.length - SHOWN_MAX} more, which --json lists`] : []
  return [
    '',
    'note: these clients were refused for lack of a valid token:',
    ...lines.map(harmlessLine),
    ...more,
    `  ${TOKEN_ADVICE}`,
  ]
}
