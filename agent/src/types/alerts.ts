/** The alerts of both halves of an agent. This file imports no schema, so that the page can use it. */

/** The alerts of `agent/docs/alerts.yml`. */
export type AlertName =
  | 'RaftNginxNoLeader'
  | 'RaftNginxTakeover'
  | 'RaftNginxQuarantined'
  | 'RaftNginxNodeCopy'
  | 'RaftNginxDataUndecided'
  | 'RaftNginxDiskNearlyFull'
  | 'RaftNginxAgentDown'
  | 'RaftNginxFleetDown'
  | 'RaftNginxNotReady'
  | 'RaftNginxLeaderChanges'
  | 'RaftNginxSlowDisk'
  | 'RaftNginxClock'
  | 'RaftNginxCertificateExpires'
  | 'RaftNginxConfigSync'
  | 'RaftNginxRulesNotInForce'
  | 'RaftNginxRulesNotCompiled'
  | 'RaftNginxOpening'
  | 'RaftNginxCallerRefused'
  | 'RaftNginxSecrets'
  | 'RaftNginxBackups'
  | 'RaftNginxStateMachine'
  | 'RaftNginxStateMachineFails'
  | 'RaftNginxWebhook'
  | 'RaftNginxNginxDown'
  | 'RaftNginxPoolDown'
  | 'RaftNginxNameUnresolved'
  | 'RaftNginxSiteErrors'
  | 'RaftNginxSiteNotServed'
  | 'RaftNginxCapacity'
  | 'RaftNginxChecksBehind'
  | 'RaftNginxRolloutWithdrawn'
  | 'RaftNginxRolloutWaits'
  | 'RaftNginxEdgesOff'
  | 'RaftNginxEdgesInTrouble'
  | 'RaftNginxEdgeNotFollowing'
  | 'RaftNginxSiteCertificateExpires'
  | 'RaftNginxSiteCertificateFails'

/** An element of `problems` in a feature's field of `/status`. */
export interface FeatureProblem {
  /** Stays the same while the problem lasts. */
  readonly name: string
  /** Replaces `name` in the `id`. */
  readonly subject?: string | undefined
  readonly risk: string
  readonly remedy: string
}

/** The fields of `/status` that have `problems`, with their alerts. A row here makes a feature's problems part of the list. */
const FEATURE_ALERTS = {
  takeover: 'RaftNginxTakeover',
  openings: 'RaftNginxOpening',
  secrets: 'RaftNginxSecrets',
  operators: 'RaftNginxCallerRefused',
  rollouts: 'RaftNginxRolloutWithdrawn',
  backups: 'RaftNginxBackups',
  machines: 'RaftNginxStateMachine',
  webhook: 'RaftNginxWebhook',
  certificates: 'RaftNginxSiteCertificateFails',
} as const

export type ProblemSource = keyof typeof FEATURE_ALERTS
type FeatureAlert =
  | (typeof FEATURE_ALERTS)[ProblemSource]
  | 'RaftNginxRolloutWaits'
  | 'RaftNginxSiteCertificateExpires'
  | 'RaftNginxStateMachineFails'

/** Begins the name of the problem of a module whose handlers fail. */
export const FAILING_MACHINE = 'failing'

export const PROBLEM_SOURCES = Object.keys(FEATURE_ALERTS) as ProblemSource[]

/** @param name of the feature's problem; three features have a second alert */
export function featureAlert(source: ProblemSource, name: string): FeatureAlert {
  if (source === 'rollouts' && name === 'waiting') return 'RaftNginxRolloutWaits'
  if (source === 'certificates' && name.startsWith('expires/'))
    return 'RaftNginxSiteCertificateExpires'
  if (source === 'machines' && name.startsWith(`${FAILING_MACHINE}/`))
    return 'RaftNginxStateMachineFails'
  return FEATURE_ALERTS[source]
}
