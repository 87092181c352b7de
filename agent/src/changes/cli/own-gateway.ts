/** What commands say about the nginx of the agent that they ask. */

import type { FleetRules, GatewayReport } from '../../model/gateways/report.ts'
import { obstacleOf } from '../../model/gateways/state.ts'
import type { RuleList } from '../../model/rules/api-types.ts'
import { membersFor, type RuleVersion } from '../../model/rules/groups.ts'

const NO_NGINX = 'the agent has no nginx, because server.socket is not set'
const NO_SITES = 'no site includes rules.conf or pool.conf, and rules.reload is manual'

/** Null: the agent is too old to report this, or outside the groups of these rules. */
export function ownReport(
  fleet: FleetRules | undefined,
  versions: readonly RuleVersion[] = [],
): GatewayReport | null {
  const members = membersFor(fleet?.gateways ?? [], versions)
  return members.find(({ node }) => node === fleet?.node)?.rules ?? null
}

/**
 * Why this nginx does not apply rules, apart from a reload that is due. Empty if it applies them.
 * @param memory the state of its shared memory
 */
export function ownProblem(own: GatewayReport | null, memory: RuleList['nginx']): string {
  if (own === null || own.hasMemory) return memory.detail
  if (own.isExpected) return own.state === 'behind' ? obstacleOf(own) : ''
  if (own.withoutNginx) return 'this node only votes; run the command on a gateway'
  if (!own.hasNginx) return NO_NGINX
  const hasNoSites = own.compiler === 'running' && ['stored', 'none'].includes(own.state)
  return hasNoSites && own.reload === 'manual' ? NO_SITES : obstacleOf(own)
}
