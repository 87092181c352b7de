/** The lines of `raft-nginx status` about the paths of sites that the upgrade to 2.0.0 has made stricter. */

import { harmlessLine } from '../../../lib/pure/harmless.ts'
import type { MemberStatus } from './statuses.ts'

export function stricterPathLines(nodes: readonly MemberStatus[]): string[] {
  const paths = nodes.map(({ status }) => status?.serving?.stricterPaths).find(Boolean)
  if (paths === undefined) return []
  return [
    '',
    'note: these paths have become stricter, because they now inherit access rules:',
    ...paths.map(line => harmlessLine(`  ${line}`)),
    '  To confirm that: raft-nginx site set SITE --path PATH --unset public',
    "  To inherit nothing, give --public together with all of the path's own rules.",
  ]
}
