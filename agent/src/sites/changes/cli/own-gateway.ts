/**
 * Tells whether the nginx beside the agent that a command talks to (its "own" gateway) applies the
 * rules. Commands that write rules, and `rules check`, use this to explain why a stored rule has no
 * effect there.
 */

import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import { membersFor, type RuleVersion } from '../../../types/rules/groups.ts'
import type { FleetRules } from '../../model/gateways/report.ts'
import { obstacleOf } from '../../model/gateways/state.ts'
import type { RuleList } from '../../model/rules/api-types.ts'

const NO_NGINX = 'the agent has no nginx, because server.socket is not set'
const NO_SITES = 'no site includes rules.conf or pool.conf, and rules.reload is manual'

/**
 * Returns the report of the own gateway. Returns null if there is none, or
 * if the rules are limited to groups that this gateway is not in.
 * @param versions the changed rules, each before and after the change
 */
export function ownGatewayReport(
  fleet: FleetRules | undefined,
  versions: readonly RuleVersion[] = [],
): GatewayReport | null {
  const members = membersFor(fleet?.gateways ?? [], versions)
  return members.find(({ node }) => node === fleet?.node)?.rules ?? null
}

/**
 * Returns why this nginx does not apply rules, or an empty string if it does. A pending reload is
 * no problem.
 * @param memory the state of nginx's shared memory
 */
export function ownGatewayProblem(report: GatewayReport | null, memory: RuleList['nginx']): string {
  // With shared memory, or without a report, `memory.detail` says what is wrong, if anything.
  if (report === null || report.hasMemory) return memory.detail

  // Without shared memory, rules reach nginx only through the compiler's files and a reload.
  // `isExpected` is true if this nginx runs and uses rules. It is `behind` if a change has not
  // arrived for seconds, and `obstacleOf` then gives the reason.
  if (report.isExpected) return report.state === 'behind' ? obstacleOf(report) : ''
  // `withoutNginx` marks a voter that is meant to have no nginx.
  if (report.withoutNginx) return 'this node only votes; run the command on a gateway'
  // This agent is meant to be a gateway, but its configuration names no nginx.
  if (!report.hasNginx) return NO_NGINX
  // The state `stored` means that this nginx applies none of the stored rules, and `none` that
  // there are no rules.
  const hasNoSites = report.compiler === 'running' && ['stored', 'none'].includes(report.state)
  return hasNoSites && report.reload === 'manual' ? NO_SITES : obstacleOf(report)
}
