/**
 * Is a change active everywhere? Commands, the leader and the page all decide that here. Pure.
 *
 *     a gateway's report ─► progress.ts: its obstacle ─► policies.ts: awaited, tolerated or a failure ─► Verdict
 *
 * lib/os/wait.ts asks again while `Verdict.waitMs` says so. Certificates, config sync and the status of a site have reports of
 * their own: they name the obstacles, and enter at `verdictOn`.
 *
 * What must never happen: the result is `active` while a gateway that serves visitors, and answers, is behind.
 */

import { countNodes, type NodesBehind } from '../../../types/gateways/progress-text.ts'
import { isReason } from '../../../types/gateways/reasons.ts'
import { membersFor, type RuleVersion } from '../../../types/rules/groups.ts'
import type { Policy } from './policies.ts'
import { type Finding, findingsOf, type Obstacle, type Target } from './progress.ts'
import type { EdgeRules, MemberRules } from './report.ts'

/** What a write has stored, and whom that concerns. */
export interface Receipt extends Target {
  /** The changed rules, before and after: only the gateways of their groups count. Missing: all. */
  readonly versions?: readonly RuleVersion[] | undefined
  /** Only these gateways count. */
  readonly nodes?: ReadonlySet<string> | undefined
  /** These had the change at an earlier look, and may be silent now. */
  readonly confirmed?: ReadonlySet<string> | undefined
}

export interface Statuses {
  readonly gateways: readonly MemberRules[]
  readonly edges?: readonly EdgeRules[] | undefined
  readonly hasEdges?: boolean | undefined
}

/** Gateways on which the change is not active, for the same reason. */
export interface Behind extends NodesBehind, Finding {
  readonly isEdge: boolean
}

export interface Verdict {
  /** As exit statuses: 0, 3 and 1. With `active`, tolerated gateways may still be behind. */
  readonly result: 'active' | 'unsettled' | 'failed'
  /** The gateways that the change concerns. */
  readonly total: number
  /** Members first. */
  readonly behind: readonly Behind[]
  /** Those of `behind` that decide against `active`. */
  readonly failures: readonly Behind[]
  /** Until how long after the write another look may give a better result. */
  readonly waitMs: number
}

/** A compiler may be restarting, and a problem may be that of an earlier attempt. So these are awaited for a moment. */
const TRANSIENT: readonly Obstacle[] = ['blocked', 'held', 'memory-full']
export const GRACE_MS = 3_000

export function verdict(receipt: Receipt, statuses: Statuses, policy: Policy): Verdict {
  const { gateways, edges = [], hasEdges = edges.length > 0 } = statuses
  const all = [
    ...gateways.map(member => ({ ...member, nodes: [member.node], isEdge: false })),
    ...edges.map(group => ({ ...group, isEdge: true })),
  ]
  const { versions = [], nodes: wanted, confirmed } = receipt
  const behind: Behind[] = []
  let total = 0
  for (const status of membersFor(all, versions)) {
    if (status.rules?.hasNginx === false) continue
    const concerned = wanted ? status.nodes.filter(node => wanted.has(node)) : status.nodes
    total += concerned.length
    const nodes = confirmed ? concerned.filter(node => !confirmed.has(node)) : concerned
    const found = findingsOf(status, receipt).find(
      ({ obstacle }) => !policy.ignores.includes(obstacle),
    )
    if (found && nodes.length > 0) behind.push({ ...found, nodes, isEdge: status.isEdge })
  }
  return verdictOn({ total, behind, hasEdges }, policy)
}

/** For gateways whose obstacles are known already. */
export function verdictOn(
  known: Pick<Verdict, 'total' | 'behind'> & { readonly hasEdges: boolean },
  policy: Policy,
): Verdict {
  const { total, behind, hasEdges } = known
  // A gateway that only stores rules has done all that it can.
  const isNowhere =
    countNodes(behind.filter(({ obstacle }) => obstacle !== 'stores-only')) === total
  const untolerated = behind.filter(({ obstacle }) => !policy.tolerates.includes(obstacle))
  const failsByAll = untolerated.length === 0 && isNowhere && hasEdges && policy.needsOne
  const failures = failsByAll ? behind : untolerated
  const isFatal = failures.some(({ obstacle }) => policy.fatal.includes(obstacle))
  const awaited = (hasEdges && policy.awaitsWithEdges) || policy.awaits
  const waitMsFor = ({ obstacle, reason }: Behind): number => {
    // A compiler that does not respond may only be busy with this change.
    const mayBeBusy = obstacle === 'blocked' && isReason({ reason }, 'compiler-unresponsive')
    if (awaited.includes(mayBeBusy ? 'pending' : obstacle)) return policy.timeoutMs
    return TRANSIENT.includes(obstacle) ? Math.min(GRACE_MS, policy.timeoutMs) : 0
  }
  return {
    result: failures.length === 0 ? 'active' : isFatal ? 'failed' : 'unsettled',
    total,
    behind,
    failures,
    waitMs: behind.reduce((most, each) => Math.max(most, waitMsFor(each)), 0),
  }
}
