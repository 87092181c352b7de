/**
 * Builds this gateway's report about its rules, for `/status` and the commands that wait for a
 * change. Rules reach nginx through its shared memory, and through configuration files that a
 * separate process, the compiler, writes. The report's `state` sums up both in one word:
 *
 *     none       there are no rules
 *     stored     there are rules, but this host is not expected to apply them
 *     live       the newest rules are active from shared memory, and not compiled yet
 *     compiled   nginx runs the newest rules from its configuration files
 *     changing   the newest rules are not active yet
 *     behind     the newest rules are not active, and nothing has changed for `BEHIND_MS`
 *
 * In the report, `inForce` is the log index of the active rules, and `latest` is the log index of
 * the newest rules. `isSettled` is true if nginx runs files with the newest rules and certificates.
 * `compiled` is the log index of the rules in the files that nginx runs, and `written` is the log
 * index of the rules in the newest files on disk. A "condition" is one problem or notice that the
 * report lists.
 */

import { type Condition, condition, isReason } from '../../../types/gateways/reasons.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import type { RulesState } from '../../model/gateways/report.ts'
import { hasApplied, hasReason, statusFields } from '../../model/gateways/state.ts'
import { BLOCKED_MS } from '../process/blocked.ts'
import type { GatewayState } from './service.ts'

/**
 * A gateway is reported as behind if it makes no progress for this long. For comparison, a change
 * that needs a reload takes up to 2 s.
 */
export const BEHIND_MS = 5_000

const CERTIFICATES_BLOCKED = condition(
  'reload-blocked',
  'because of that, visitors have not got the newest certificates for over a minute',
)

export interface ReportInputs {
  readonly state: GatewayState
  readonly hasRules: boolean
  /** Whether a site includes a snippet for rules or pools. Null until a compiler has checked. */
  readonly hasSites: boolean | null
  /** Whether visitors get older certificates than the stored ones. */
  readonly lacksCertificates: boolean
  /** Whether the agent's configuration refers to an nginx at all. */
  readonly hasNginx: boolean
  /**
   * Why some rules are missing from nginx's shared memory. Empty if no rule is missing, or if nginx
   * has no shared memory.
   */
  readonly memoryProblem: string
}

/**
 * Builds the reports. Between two reports, it remembers how long the gateway has been stuck, and
 * what the compiler last reported.
 */
export class Reporter {
  /**
   * Set while newer rules exist than the active ones. It has the index of the active rules, and the
   * time (monotonic ms) at which that index last changed.
   */
  #stuck: { readonly inForce: number | null; readonly since: number } | null = null
  /** The time since which a problem has prevented nginx from serving new certificates. */
  #blockedSince: number | null = null
  /** The compiler's last report about nginx's files. */
  #lastSeen: Pick<GatewayState, 'compiled' | 'written' | 'reloaded' | 'siteProblems'> = {
    compiled: null,
    written: null,
  }

  report(given: ReportInputs, now: number): GatewayReport {
    const facts = { ...given, state: this.#withLastSeen(given.state) }
    const state = this.#stateOf(facts, now)
    // `statusFields` returns the conditions, and sums them up in the texts `problem` and `waiting`.
    const status = statusFields(
      this.#withBlockedCertificates(conditionsFrom(facts, state), facts, now),
    )
    // A stopped nginx is not expected to apply rules: it has no visitors, and will start with the
    // newest files.
    const isExpected = !isOnlyStored(facts) && !hasReason(status, 'nginx-stopped')
    return { ...facts.state, ...status, state, hasNginx: facts.hasNginx, isExpected }
  }

  /**
   * Adds a condition if a problem has blocked new certificates for too long. A cluster without
   * rules treats the compiler's problems as harmless. But the same problems can keep new
   * certificates from reaching nginx, so that case gets a condition of its own.
   */
  #withBlockedCertificates(
    conditions: readonly Condition[],
    facts: ReportInputs,
    now: number,
  ): readonly Condition[] {
    const isBlocked =
      facts.lacksCertificates &&
      conditions.some(({ severity }) => severity === 'problem') &&
      !conditions.some(existing => isReason(existing, 'reload-blocked'))
    this.#blockedSince = isBlocked ? (this.#blockedSince ?? now) : null
    const isLasting = this.#blockedSince !== null && now - this.#blockedSince >= BLOCKED_MS
    return isLasting ? [...conditions, CERTIFICATES_BLOCKED] : conditions
  }

  /**
   * While the compiler is stopped, adds the values from its last report to `state`. Those values
   * are still true, because nginx keeps running the same files.
   */
  #withLastSeen(state: GatewayState): GatewayState {
    if (state.compiler === 'running') {
      // `reloaded` is the log index up to which nginx runs the changes that need a reload, such as
      // sites.
      const { compiled, written, reloaded, siteProblems } = state
      const siteFields = { ...(reloaded && { reloaded }), ...(siteProblems && { siteProblems }) }
      this.#lastSeen = { compiled, written, ...siteFields }
      return state
    }
    const inForce = state.hasMemory ? state.inForce : this.#lastSeen.compiled
    return { ...state, ...this.#lastSeen, inForce }
  }

  #stateOf(facts: ReportInputs, now: number): RulesState {
    const { inForce, latest, isSettled, hasMemory, compiler } = facts.state
    const wasStuck = this.#stuck
    this.#stuck = null
    if (isOnlyStored(facts)) return facts.hasRules ? 'stored' : 'none'

    // A rule can expire, and a certificate can be renewed, without a new index of the rules.
    // Without shared memory, the gateway is then outdated until nginx runs new files.
    const lacksFiles = !hasMemory && !isSettled && compiler === 'running'
    const isCurrent = hasApplied(facts.state, latest ?? 0) && !lacksFiles
    // After the last rule is removed, the state is `none` only once nginx no longer applies it.
    if (!facts.hasRules && (isCurrent || !inForce)) return 'none'
    if (isCurrent) return isSettled || !hasMemory ? 'compiled' : 'live'

    this.#stuck = wasStuck?.inForce === inForce ? wasStuck : { inForce, since: now }
    return now - this.#stuck.since < BEHIND_MS ? 'changing' : 'behind'
  }
}

/**
 * Returns the conditions to report. If the gateway is behind because its shared memory lacks rules,
 * that problem replaces the compiler's problems. A node without nginx reports no problems.
 */
function conditionsFrom(facts: ReportInputs, state: RulesState): readonly Condition[] {
  const { conditions } = facts.state
  const notices = conditions.filter(({ severity }) => severity !== 'problem')
  if (state === 'behind' && facts.memoryProblem !== '')
    return [condition('memory-behind', facts.memoryProblem), ...notices]
  return facts.hasNginx ? conditions : notices
}

/**
 * Returns true if the host is not expected to apply rules, and so is never behind. There are two
 * such cases. In the first, the host has no nginx. In the second, its nginx has no shared memory,
 * is not reloaded automatically, and has no site that uses the rules.
 */
function isOnlyStored({ state, hasNginx, hasSites }: ReportInputs): boolean {
  return !hasNginx || (!state.hasMemory && state.reload === 'manual' && hasSites !== true)
}
