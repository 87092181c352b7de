/**
 * The fleet's part of this node's report: the state of nginx, rules and config sync, and the alerts
 * about them. The store's recorder adds it to its own part.
 */

import { type AlertTest, conditionsOf, testFeatureAlerts } from '../../platform/conditions.ts'
import type { SiteManagerPart } from '../../server/site-manager/interface.ts'
import type { FeatureProblem, ProblemSource } from '../../types/alerts.ts'
import type { GatewayReport } from '../../types/gateways/rules-status.ts'
import type { Serving } from '../../types/gateways/serving-status.ts'
import type { Condition } from '../../types/recording.ts'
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
  problems?(): Partial<Record<ProblemSource, readonly FeatureProblem[] | undefined>>
}

/** Returns a function that gives the present part. Call it often: it notes when an alert begins. */
export function ownPartOf({
  configSync,
  rules,
  visitors,
  problems,
}: OwnPartSources): () => SiteManagerPart {
  let conditions: Condition[] = []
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

/** The API calls config sync `structure`. */
export function testGatewayAlerts({
  structure,
  rules,
}: Pick<MemberState, 'structure' | 'rules'>): readonly AlertTest[] {
  const syncState = structure?.state ?? ''
  return [
    [
      'RaftNginxConfigSync',
      CONFIG_SYNC_FAULTS.split('|').includes(syncState),
      `the state of config sync is "${syncState}"`,
    ],
    ...(rules ? testRuleAlerts(rules) : []),
  ]
}

function testRuleAlerts(rules: GatewayReport): readonly AlertTest[] {
  const alert = alertOf(rules)
  if (alert === null) return []
  // `inForce` is the log index of the active rules. `obstacleOf` says why they are not the newest.
  const indexes = `index ${rules.inForce ?? 'none'} is active, but ${rules.latest} is the newest`
  const detail = rules.state === 'behind' ? obstacleOf(rules) || indexes : rules.problem
  return [[alert, true, detail]]
}
