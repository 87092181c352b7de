/** The conditions of `agent/docs/alerts.yml` that a member can tell by itself. A test compares the limits. */
import type { GatewayReport } from '../../model/gateways/report.ts'
import { hasProblem, obstacleOf } from '../../model/gateways/state.ts'
import type { AlertName } from './fleet-types.ts'
import type { Condition } from './report.ts'

export const ALERT_LIMITS = {
  leaderChanges: 3,
  leaderChangesMinutes: 15,
  persistSeconds: 0.1,
  persistMinutes: 5,
  certificateDays: 14,
  configSyncStates: 'rejected|blocked|stopped|lost|none',
} as const

/** Version 1.0 does not tell the optional ones. */
export interface Facts {
  readonly notReady: string
  readonly quarantine: string | null
  readonly check: { readonly verdict: string } | null
  readonly structure: { readonly state: string } | null
  readonly rules?: GatewayReport | null
  /** why this edge does not follow the log */
  readonly edgeProblem?: string | undefined
  readonly isDiskShort?: boolean
  readonly leaderChanges?: number
  readonly persistP99?: number
  readonly certificateDays?: number
  readonly openings?: readonly { readonly name: string; readonly risk: string }[]
  readonly refusedCallers?: readonly { readonly risk: string; readonly remedy: string }[]
  readonly rollouts?: readonly { readonly name: string; readonly risk: string }[]
  readonly backups?: readonly { readonly risk: string }[]
  readonly takeover?: readonly { readonly risk: string; readonly remedy: string }[]
  readonly secrets?: readonly { readonly risk: string }[]
}

/** @param before a condition that held then keeps its `since` */
export function conditionsOf(facts: Facts, before: readonly Condition[], now: number): Condition[] {
  return detailsOf(facts).flatMap(([alert, holds, detail]) => {
    const since = before.find(condition => condition.alert === alert)?.since ?? now
    return holds ? [{ alert, since, detail }] : []
  })
}

type Detail = readonly [alert: AlertName, holds: boolean, detail: string]

function detailsOfRules(rules: GatewayReport): readonly Detail[] {
  const isBehind = rules.state === 'behind'
  const indexes = `index ${rules.inForce ?? 'none'} is active, but ${rules.latest} is the newest`
  return [
    ['RaftNginxRulesNotInForce', isBehind, obstacleOf(rules) || indexes],
    ['RaftNginxRulesNotCompiled', !isBehind && hasProblem(rules), rules.problem],
  ]
}

function detailsOfEdge({ edgeProblem }: Facts): readonly Detail[] {
  return edgeProblem ? [['RaftNginxEdgeNotFollowing', true, edgeProblem]] : []
}

function detailsOf(facts: Facts): readonly Detail[] {
  const {
    notReady,
    quarantine,
    check,
    structure,
    isDiskShort = false,
    leaderChanges = 0,
    persistP99 = 0,
  } = facts
  const { certificateDays: days = Number.POSITIVE_INFINITY } = facts
  const sync = structure?.state ?? ''
  return [
    ['RaftNginxQuarantined', quarantine !== null, quarantine ?? ''],
    ['RaftNginxDataUndecided', check?.verdict === 'undecided', 'no majority has the same data'],
    ['RaftNginxDiskNearlyFull', isDiskShort, 'its disk is nearly full'],
    ['RaftNginxNotReady', notReady !== '' && quarantine === null && !facts.edgeProblem, notReady],
    [
      'RaftNginxLeaderChanges',
      leaderChanges > ALERT_LIMITS.leaderChanges,
      `${leaderChanges} changes of the leader in ${ALERT_LIMITS.leaderChangesMinutes} minutes`,
    ],
    [
      'RaftNginxSlowDisk',
      persistP99 > ALERT_LIMITS.persistSeconds,
      `a write to its log takes ${Math.round(persistP99 * 1000)} ms (p99)`,
    ],
    [
      'RaftNginxCertificateExpires',
      days < ALERT_LIMITS.certificateDays,
      `its certificate for peers ${days < 0 ? 'has expired' : `expires in ${days.toFixed(1)} days`}`,
    ],
    [
      'RaftNginxConfigSync',
      ALERT_LIMITS.configSyncStates.split('|').includes(sync),
      `the state of config sync is "${sync}"`,
    ],
    ...detailsOfEdge(facts),
    ...(facts.rules ? detailsOfRules(facts.rules) : []),
    ...(facts.openings ?? []).map(
      ({ name, risk }): Detail => ['RaftNginxOpening', true, `${name}: ${risk}`],
    ),
    ...(facts.refusedCallers ?? []).map(
      ({ risk, remedy }): Detail => ['RaftNginxCallerRefused', true, `${risk}. ${remedy}`],
    ),
    ...(facts.rollouts ?? []).map(
      ({ name, risk }): Detail => [
        name === 'waiting' ? 'RaftNginxRolloutWaits' : 'RaftNginxRolloutWithdrawn',
        true,
        risk,
      ],
    ),
    ...(facts.backups ?? []).map(({ risk }): Detail => ['RaftNginxBackups', true, risk]),
    ...(facts.takeover ?? []).map(
      ({ risk, remedy }): Detail => ['RaftNginxTakeover', true, `${risk}. ${remedy}`],
    ),
    ...(facts.secrets ?? []).map(({ risk }): Detail => ['RaftNginxSecrets', true, risk]),
  ]
}
