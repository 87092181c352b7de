/** Turns what the compiler and nginx's memory tell into one word for operators. */

import { BLOCKED_MS } from '../../compiler/process/blocked.ts'
import { statusFields } from '../../legacy/model/older-agents.ts'
import { type Condition, condition, isReason } from '../../model/gateways/reasons.ts'
import type { GatewayReport, RulesState } from '../../model/gateways/report.ts'
import { hasApplied, hasReason } from '../../model/gateways/state.ts'
import type { GatewayState } from './service.ts'

/** A gateway that makes no progress for so long is behind. A change takes up to 2 s by a reload. */
export const BEHIND_MS = 5_000

const CERTIFICATES_BLOCKED = condition(
  'reload-blocked',
  'because of that, visitors have not got the newest certificates for over a minute',
)

export interface Facts {
  readonly state: GatewayState
  readonly hasRules: boolean
  /** whether a site includes a snippet for rules or pools; null: no compiler has looked */
  readonly hasSites: boolean | null
  /** visitors get older certificates than the stored ones */
  readonly lacksCertificates: boolean
  /** whether the configuration names an nginx in any way */
  readonly hasNginx: boolean
  /** why nginx's memory lacks rules; empty if it lacks none, or if there is no such memory */
  readonly memoryProblem: string
}

export class Reporter {
  /** since when the gateway has stood at this index although there are newer rules; monotonic ms */
  #stuck: { readonly inForce: number | null; readonly since: number } | null = null
  /** since when a problem has kept certificates from visitors */
  #blockedSince: number | null = null
  #lastSeen: Pick<GatewayState, 'compiled' | 'written' | 'reloaded' | 'siteProblems'> = {
    compiled: null,
    written: null,
  }

  report(given: Facts, now: number): GatewayReport {
    const facts = { ...given, state: this.#completed(given.state) }
    const state = this.#stateOf(facts, now)
    const status = statusFields(this.#withBlocked(conditionsFrom(facts, state), facts, now))
    // An nginx that is stopped has no visitors, and starts with the newest files.
    const isExpected = !isOnlyStored(facts) && !hasReason(status, 'nginx-stopped')
    return { ...facts.state, ...status, state, hasNginx: facts.hasNginx, isExpected }
  }

  /** A cluster without rules shows no other problem of the compiler, but may have certificates. */
  #withBlocked(conditions: readonly Condition[], facts: Facts, now: number): readonly Condition[] {
    const isBlocked =
      facts.lacksCertificates &&
      conditions.some(({ severity }) => severity === 'problem') &&
      !conditions.some(each => isReason(each, 'reload-blocked'))
    this.#blockedSince = isBlocked ? (this.#blockedSince ?? now) : null
    const isLasting = this.#blockedSince !== null && now - this.#blockedSince >= BLOCKED_MS
    return isLasting ? [...conditions, CERTIFICATES_BLOCKED] : conditions
  }

  /** nginx keeps its files when the compiler stops. */
  #completed(state: GatewayState): GatewayState {
    if (state.compiler === 'running') {
      const { compiled, written, reloaded, siteProblems } = state
      const ofSites = { ...(reloaded && { reloaded }), ...(siteProblems && { siteProblems }) }
      this.#lastSeen = { compiled, written, ...ofSites }
      return state
    }
    const inForce = state.hasMemory ? state.inForce : this.#lastSeen.compiled
    return { ...state, ...this.#lastSeen, inForce }
  }

  #stateOf(facts: Facts, now: number): RulesState {
    const { inForce, latest, isSettled, hasMemory, compiler } = facts.state
    const before = this.#stuck
    this.#stuck = null
    if (isOnlyStored(facts)) return facts.hasRules ? 'stored' : 'none'
    // Without memory, the files may lack an expiry or a certificate although their index is the newest.
    const lacksFiles = !hasMemory && !isSettled && compiler === 'running'
    const isCurrent = hasApplied(facts.state, latest ?? 0) && !lacksFiles
    // The last rule is gone only when nginx no longer applies it.
    if (!facts.hasRules && (isCurrent || !inForce)) return 'none'
    if (isCurrent) return isSettled || !hasMemory ? 'compiled' : 'live'
    this.#stuck = before?.inForce === inForce ? before : { inForce, since: now }
    return now - this.#stuck.since < BEHIND_MS ? 'changing' : 'behind'
  }
}

function conditionsFrom(facts: Facts, state: RulesState): readonly Condition[] {
  const { conditions } = facts.state
  const others = conditions.filter(({ severity }) => severity !== 'problem')
  if (state === 'behind' && facts.memoryProblem !== '')
    return [condition('memory-behind', facts.memoryProblem), ...others]
  return facts.hasNginx ? conditions : others
}

/**
 * Version 1.1 stored rules on hosts that could not apply them. Such a host has no site that asks for them, and has not been told
 * to reload, so it is not behind.
 */
function isOnlyStored({ state, hasNginx, hasSites }: Facts): boolean {
  return !hasNginx || (!state.hasMemory && state.reload === 'manual' && hasSites !== true)
}
