/**
 * The site manager's part of this node's report: the state of nginx, rules and config sync, and the alerts
 * about them. The store's recorder adds it to its own part.
 */

import { type AlertTest, conditionsOf, testFeatureAlerts } from '../../platform/conditions.ts'
import type { SiteManagerPart } from '../../server/site-manager/interface.ts'
import type { GatewayReport } from '../../types/gateways/rules-status.ts'
import type { Serving } from '../../types/gateways/serving-status.ts'
import type { NodeProblem, ProblemsByFeature } from '../../types/problems.ts'
import { alertOf, obstacleOf } from '../model/gateways/state.ts'
import type { MemberState } from './fleet-types.ts'

/** These states repeat those of `alerts.yml`. A test checks that they are equal. */
export const CONFIG_SYNC_FAULTS = 'rejected|blocked|stopped|lost|none'

/** An entry is null if its feature is off. */
export interface OwnPartSources {
  readonly configSync?: { status(): NonNullable<MemberState['structure']> } | null
  readonly rules?: { report(): GatewayReport } | null
  /** Reports whether nginx is up, and the problems of sites and pools. */
  readonly visitors?: { serving(): Serving } | null
  problems?(): ProblemsByFeature
}

/** Returns a function that gives the present part. Call it often: it notes when an alert begins. */
export function ownPartOf(sources: OwnPartSources): () => SiteManagerPart {
  const { configSync, rules, visitors, problems } = sources
  let conditions: NodeProblem[] = []
  return () => {
    const sync = configSync?.status()
    const state = {
      structure: sync ? { state: sync.state, index: sync.index } : null,
      rules: rules?.report() ?? null,
    }
    const tests = [...testGatewayAlerts(state), ...testFeatureAlerts(problems?.() ?? {})]
    conditions = conditionsOf(tests, conditions, Date.now())
    const serving = visitors?.serving()
    return {
      state: { ...state, nginx: serving?.nginx ?? 'unknown' },
      conditions: [...conditions, ...(serving?.problems ?? [])],
    }
  }
}

export function testGatewayAlerts(state: Pick<MemberState, 'structure' | 'rules'>): AlertTest[] {
  const syncState = state.structure?.state ?? ''
  const isFaulty = CONFIG_SYNC_FAULTS.split('|').includes(syncState)
  const detail = `the state of config sync is "${syncState}"`
  return [['RaftNginxConfigSync', isFaulty, detail], ...testRuleAlerts(state.rules)]
}

function testRuleAlerts(rules: GatewayReport | null): AlertTest[] {
  const alert = rules && alertOf(rules)
  if (!rules || alert === null) return []
  // `inForce` is the log index of the active rules. `obstacleOf` says why they are not the newest.
  const indexes = `index ${rules.inForce ?? 'none'} is active, but ${rules.latest} is the newest`
  const detail = rules.state === 'behind' ? obstacleOf(rules) || indexes : rules.problem
  return [[alert, true, detail]]
}
